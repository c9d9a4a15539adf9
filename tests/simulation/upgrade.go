package simulation

import (
	"fmt"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// upgrader restarts the servers with the newest release, one after the other, and then raises the
// cluster version. An earlier release is this one with a lower highest version.
type upgrader struct {
	w *world
	// installed has the life in which each server got the new binary. It runs it from the next.
	installed map[*simNode]int
	// rolledOut: servers that start from now on are new too.
	rolledOut, done bool
}

func newUpgrader(w *world) *upgrader {
	u := &upgrader{w: w, installed: map[*simNode]int{}}
	w.time.after(w.upTo(3*time.Second), u.next)
	return u
}

// maxVersion returns the highest cluster version that a starting server supports; 0: the newest.
func (w *world) maxVersion(n *simNode) placementpb.Version {
	if u := w.upgrader; u != nil {
		if _, ok := u.installed[n]; ok || u.rolledOut {
			return 0
		}
	}
	return w.opt.MaxVersion
}

// equip gives a new member the new release once a feature has begun to raise the version. The old one
// would be rejected, by discovery or by the sequencer. u may be nil.
func (u *upgrader) equip(n *simNode) {
	if u != nil && slices.ContainsFunc(u.w.nodes, func(m *simNode) bool { return !m.down && m.core.Version.Stored() > uint32(u.w.opt.MaxVersion) }) {
		u.installed[n] = n.life
	}
}

func (u *upgrader) next() {
	w := u.w
	if u.done = !slices.ContainsFunc(w.remaining(), func(n *simNode) bool { return n.down || n.core.Version.Current() < placementpb.MaxVersion }); u.done {
		w.stats.Sightings[finishedUpgrade]++
		return
	}
	w.time.after(w.upTo(time.Second), u.next)
	for _, n := range slices.Concat(w.remaining(), w.proxies) {
		if !u.rolledOut && !u.runsNewRelease(n) {
			return
		}
	}
	u.rolledOut = true
	if n := w.pick(); n != nil && n.up() {
		w.time.after(operatorPatience, n.core.Client.Upgrade(placementpb.MaxVersion, func(*placementpb.UpgradeResult, error) {}))
	}
}

// runsNewRelease installs the release and restarts the server, unless that was done.
func (u *upgrader) runsNewRelease(n *simNode) bool {
	life, ok := u.installed[n]
	if ok || !n.up() {
		return ok && n.life > life
	}
	if u.installed[n] = n.life; n.proxy != nil {
		n.crashProxy(soonBack)
	} else {
		n.leave()
	}
	return false
}

// finish waits until all members have the newest cluster version.
func (u *upgrader) finish() error {
	if u == nil {
		return nil
	}
	if err := u.w.quiesce(func() bool { return u.done }); err != nil {
		return fmt.Errorf("the upgrade does not finish: %w", err)
	}
	return nil
}
