package simulation

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// damagePause is the longest time between two attempts at damage.
const damagePause = 100 * time.Millisecond

// damager makes derived state wrong on single nodes. Wrong counts stay until the node's own scrub
// repairs them, and meet requests, splits and crashes meanwhile. Writes and compactions trust the
// other kinds, so those are scrubbed at once.
type damager struct {
	w *world
	// victim may have wrong counts, and is nil if no node does. It gets so many more of them.
	victim *simNode
	more   int
	// variant is the one kind of damage that the victim's counts get. Opposite kinds could cancel out
	// in memory after the first was stored, which no scrub sees before a restart.
	variant int
	// The victim is repaired once all its replicas have passed twice, because the first check may have
	// begun before the damage. since is when the current wait began, on its clock.
	passes int
	since  int64
	// scrubbing is the node whose rows are being damaged and scrubbed, or nil.
	scrubbing *simNode
	// periods are the moments of the history between which there was a victim.
	periods []period
	client  *simClient
}

type period struct{ from, to int64 }

func newDamager(w *world) *damager {
	d := &damager{w: w, client: w.addClient()}
	w.repeat(damagePause, func() { w.failedIf(d.act()) })
	return d
}

// taints reports whether a node may have wrong counts. d may be nil, also in explains, excuse and finish.
func (d *damager) taints(n *simNode) bool { return d != nil && d.victim == n }

// explains reports whether damage has caused a mismatch. Every replica reports a miscounted delete,
// whenever it writes that out.
func (d *damager) explains(n *simNode, m mvcc.Mismatch) bool {
	switch {
	case d == nil:
		return false
	case m.Kind == mvcc.MismatchDeletion:
		d.w.stats.Sightings[miscountedDelete]++
		return d.w.stats.Sightings[damagedCounts] > 0
	case m.Kind == mvcc.MismatchCounts:
		return d.victim == n
	}
	return d.scrubbing == n
}

func (d *damager) act() error {
	w := d.w
	n, key := w.pick(), keyAt(w.rng.IntN(w.keys()))
	if w.filler != nil && w.rng.IntN(2) == 0 {
		key = w.filler.recentKey()
	}
	counts := d.repaired() && w.rng.IntN(4) == 0
	if d.victim != nil && d.more > 0 {
		n, counts = d.victim, true
	}
	if n == nil || !n.up() {
		return nil
	}
	served := n.core.Integrity.Scrub.Replicas()
	switch i := slices.IndexFunc(served, func(r *rangepb.RangeDescriptor) bool { return r.Span().Contains(key) }); {
	case i < 0:
		d.more--
	case counts:
		return d.damageCounts(n, key)
	case n != d.victim:
		return d.damageRows(n, served[i], key)
	}
	return nil
}

// damageCounts makes a count wrong on the victim, or makes n the victim.
func (d *damager) damageCounts(n *simNode, key []byte) error {
	w := d.w
	d.more--
	if d.victim == nil {
		d.variant = w.rng.IntN(100)
	}
	if done, err := n.core.MVCC.DamageForTesting(mvcc.MismatchCounts, key, d.variant); !done {
		return err
	}
	if d.victim == nil {
		d.victim, d.more = n, w.rng.IntN(16)
		d.periods = append(d.periods, period{w.tick(), math.MaxInt64})
	}
	d.passes, d.since = 0, n.tasks.group.Now().UnixMilli()
	w.stats.Sightings[damagedCounts]++
	d.aimAt(key)
	return nil
}

// aimAt may split at a damaged key, or have the victim delete the keys around it.
func (d *damager) aimAt(key []byte) {
	w, c := d.w, d.client
	switch n := w.rng.IntN(8); {
	case n == 0 && w.stats.Splits < w.opt.Splits:
		c.splitAt(func() []byte { return key })
	case n < 4 && c.op == nil:
		prefix := string(key[:len(key)-1-w.rng.IntN(2)])
		c.server = d.victim
		c.begin(&history.Op{Client: c.id, Delete: &pb.DeleteRangeRequest{Key: []byte(prefix), RangeEnd: []byte(prefix + "~")}})
	}
}

// excuse marks the requests that may have met wrong counts. Any server may read from the victim.
func (d *damager) excuse(ops []*history.Op) {
	if d == nil {
		return
	}
	for _, op := range ops {
		op.WrongCounts = slices.ContainsFunc(d.periods, func(p period) bool { return p.from < op.Return && op.Call < p.to })
	}
}

// repaired reports whether all counts must be right again.
func (d *damager) repaired() bool {
	n := d.victim
	switch {
	case n == nil:
	case n.down:
		if !slices.Contains(d.w.remaining(), n) {
			d.victim, d.periods[len(d.periods)-1].to = nil, d.w.tick()
		}
	case d.passedAgain(n):
		if d.passes, d.since = d.passes+1, n.tasks.group.Now().UnixMilli(); d.passes == 2 {
			d.w.failedIf(n.core.DB.LogData(nil, pebble.Sync)) // or a crash could undo the repair
			d.w.stats.Sightings[repairedCounts]++
			d.victim, d.periods[len(d.periods)-1].to = nil, d.w.tick()
		}
	}
	return d.victim == nil
}

func (d *damager) passedAgain(n *simNode) bool {
	for _, span := range n.core.Ranges.Readers.Spans() { // in any order: all must have
		if n.core.Integrity.Scrub.Journal.PassedUnixMilli(span) <= d.since {
			return false
		}
	}
	return true
}

// damageRows damages another kind of state at a key. One scrub must find that, and the next nothing.
func (d *damager) damageRows(n *simNode, r *rangepb.RangeDescriptor, key []byte) error {
	w := d.w
	// The scrub leaves stray events alone under a pending deletion.
	if len(n.core.MVCC.PendingIn(key, append(bytes.Clone(key), 1))) > 0 || !r.Span().Contains(append(bytes.Clone(key), 0)) {
		return nil
	}
	i, variant := w.rng.IntN(len(rowDamages)), w.rng.IntN(100)
	kind := rowDamages[i].kind
	if _, err := n.scrubAt(r, key, false); errors.Is(err, mvcc.ErrScrubLater) {
		return nil
	} else if err != nil {
		return err
	}
	if done, err := n.damage(kind, key, variant); !done || err != nil {
		return err
	}
	w.stats.Sightings[rowDamages[i].sighting]++
	d.scrubbing = n
	found, err := n.scrubAt(r, key, kind == mvcc.MismatchEvents)
	if d.scrubbing = nil; found == 0 || err != nil {
		return errors.Join(fmt.Errorf("the scrub of node %d misses damage %d of the %s at %q", n.index, variant, kind, key), err)
	}
	_, err = n.scrubAt(r, key, kind == mvcc.MismatchEvents)
	return errors.Join(err, n.core.DB.LogData(nil, pebble.Sync))
}

var rowDamages = []struct {
	kind     mvcc.MismatchKind
	sighting sighting
}{
	{mvcc.MismatchEvents, damagedEvent}, {mvcc.MismatchLeases, damagedLeaseRow}, {mvcc.MismatchHeads, damagedHeadRow}, {mvcc.MismatchRecent, damagedRecent},
}

// scrubAt scrubs the run of a key, and with shared also looks for stray events of its replica.
func (n *simNode) scrubAt(r *rangepb.RangeDescriptor, key []byte, shared bool) (found int, err error) {
	scrubber := n.core.MVCC.Scrubber
	resolved, _ := n.core.Ranges.Readers.Resolved(r.RangeId)
	noPause := func() error { return nil }
	if _, found, err = scrubber.Step(key, r.End, resolved, noPause); err != nil || !shared {
		return found, err
	}
	strays, err := scrubber.Shared(func(key []byte) int64 {
		if !r.Span().Contains(key) {
			return 0
		}
		return resolved
	}, noPause)
	return found + strays, err
}

// finish waits for the last repair, without faults.
func (d *damager) finish() error {
	if d == nil || d.victim == nil {
		return nil
	}
	victim := d.victim.index
	if err := d.w.quiesce(d.repaired); err != nil {
		return fmt.Errorf("the scrub does not pass on node %d: %w", victim, err)
	}
	return nil
}
