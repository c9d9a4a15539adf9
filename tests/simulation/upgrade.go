package simulation

import (
	"fmt"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// upgradeSoon has some node ask for the next step of an upgrade, again and again until all members have the newest
// cluster version. Faults strike between the steps.
func (w *world) upgradeSoon() {
	w.time.after(w.upTo(time.Second), func() {
		if w.upgraded() {
			w.stats.Sightings[finishedUpgrade]++
			return
		}
		if n := w.pick(); n != nil && n.up() {
			n.after(operatorPatience, n.core.Client.Upgrade(func(*placementpb.UpgradeResult, error) {}))
		}
		w.upgradeSoon()
	})
}

// upgraded reports whether all members run at the newest cluster version.
func (w *world) upgraded() bool {
	return !slices.ContainsFunc(w.remaining(), func(n *simNode) bool { return n.down || n.core.Version.Current() < placementpb.MaxVersion })
}

// finishUpgrade waits for the newest cluster version, unless a member that never returns blocks it. Each data
// directory must then be raised.
func (w *world) finishUpgrade() error {
	if w.opt.StoredVersion == 0 {
		return nil
	}
	if err := w.quiesce(func() bool { return w.upgraded() || w.listsLostMember() }); err != nil {
		return fmt.Errorf("the upgrade does not finish: %w", err)
	}
	for _, n := range w.remaining() {
		if n.down {
			continue
		}
		if stored := placementpb.Version(n.core.NodeLoad().StoredVersion); stored < n.core.Version.Current() {
			return fmt.Errorf("node %d serves at cluster version %d, and its directory is at %d", n.index, n.core.Version.Current(), stored)
		}
	}
	return nil
}

// listsLostMember reports whether some node lists a member that never runs again.
func (w *world) listsLostMember() bool {
	remaining := w.remaining()
	isLost := func(m *placementpb.Node) bool {
		return !slices.ContainsFunc(remaining, func(n *simNode) bool { return n.id() == m.NodeId })
	}
	return slices.ContainsFunc(remaining, func(n *simNode) bool { return !n.down && slices.ContainsFunc(n.core.Members.List().Nodes, isLost) })
}
