package simulation

import (
	"fmt"
	"math"
	"slices"

	"github.com/hawser-kv/hawser/tests/support/history"
)

// unknown returns the errors of the requests whose fate is not known.
func (w *world) unknown() (errs []string) {
	for _, op := range w.run.Ops {
		if op.Outcome == history.Unknown {
			errs = append(errs, op.Err)
		}
	}
	return errs
}

// finishOperations lets the current change of replicas, members or the version end, and the last repair
// of counts, without faults.
func (w *world) finishOperations() error {
	for _, finish := range []func() error{w.pods.finish, w.mover.finish, w.operator.finish, w.damager.finish} {
		if err := finish(); err != nil {
			return err
		}
	}
	return nil
}

// finish ends all requests, reads the truth to its end and closes the node.
func (w *world) finish() error {
	if w.clustered() && !w.opt.Faults && !w.opt.Outage && !w.opt.attrition.any() && !(w.opt.Twin && w.stats.Crashes > 0) && w.stats.Unknown > w.left {
		return fmt.Errorf("nothing has failed, and the fate of %d requests is not known: %q", w.stats.Unknown-w.left, w.unknown())
	}
	if err := w.finishOperations(); err != nil {
		return err
	}
	if err := w.finishUpgrade(); err != nil {
		return err
	}
	// A failover of the sequencer, of a range's leader or of a session may leave a gap. A hand-over
	// counts as one if a slow disk, a silent stream or a late message keeps a node from acting in time (R2).
	w.run.Dense = w.stats.Crashes+w.stats.CommitCrashes+w.stats.CompactionCrashes+w.stats.InstallCrashes+
		w.stats.Partitions+w.stats.Pauses+w.stats.Broken == 0 && w.following == nil && w.guest == nil &&
		(w.sightings.elections == 0 || w.stats.SlowDisks+w.net.stats.late+w.stats.Sightings[silentStream]+w.stats.Sightings[slowMinority] == 0)
	idle := func() bool {
		if w.stats.TurnedAway < w.stats.Wiped || !w.proxiesIdle() {
			return false
		}
		for _, n := range w.remaining() {
			if n.down || n.asked > 0 {
				return false
			}
		}
		for _, c := range w.clients {
			if c.op != nil {
				return false
			}
		}
		return true
	}
	if err := w.quiesce(idle); err != nil {
		return err
	}
	// A failed read crashes its node up to readErrorWindow later, which can be after the random phase.
	w.run.Dense = w.run.Dense && w.stats.Sightings[failedRead] == 0
	broken, elections := w.stats.Broken, w.sightings.elections
	if err := w.slowWork.playCoda(); err != nil {
		return fmt.Errorf("held deletion: %w", err)
	}
	if err := w.playCodas(); err != nil {
		return err
	}
	if err := w.checkCatchingUp(); err != nil {
		return err
	}
	// A coda's sluggish tasks can make a hand-over too slow as well.
	w.run.Dense = w.run.Dense && w.stats.Broken == broken && w.sightings.elections == elections
	if err := w.quiesce(idle); err != nil {
		return err
	}
	// Whose client has left may still be written.
	arrived := w.time.now + 2*w.opt.Network.MaxDelay
	if err := w.quiesce(func() bool { return w.time.now >= arrived && w.nothingQueued() }); err != nil {
		return fmt.Errorf("requests without a client: %w", err)
	}
	last, compacted, err := w.awaitLastRevision()
	if err != nil {
		return err
	}
	for _, c := range w.clients {
		c.finish(&w.run, last)
	}
	w.truthRead, w.stats.Watches = true, len(w.run.Watches)
	for _, wt := range w.run.Watches {
		for _, r := range wt.Responses {
			w.stats.Events += len(r.Events)
		}
	}
	for _, n := range w.remaining() {
		if err := n.finish(last, compacted); err != nil {
			return fmt.Errorf("node %d: %w", n.index, err)
		}
	}
	if err := w.finishProxies(); err != nil {
		return err
	}
	if err := w.merger.finish(); err != nil {
		return err
	}
	if err := w.awaitReplicaSets(); err != nil {
		return err
	}
	if err := w.awaitHoldings(last); err != nil {
		return err
	}
	if err := w.awaitDiscards(); err != nil {
		return err
	}
	if err := w.awaitReadiness(last, compacted); err != nil {
		return err
	}
	if err := w.sizer.checkManualBoundaries(); err != nil {
		return err
	}
	if err := w.rehearsals.finish(); err != nil {
		return err
	}
	if err := w.disasters.finish(); err != nil {
		return err
	}
	if err := w.backups.finish(last); err != nil {
		return err
	}
	if err := w.following.finish(); err != nil {
		return err
	}
	if err := w.guest.finish(); err != nil {
		return err
	}
	if err := w.awaitRemoval(); err != nil {
		return err
	}
	return w.checker.replicasEqual(w)
}

// finish waits until the node has all revisions up to last and has removed what the compaction left, and
// looks whether it has. The steps of the materialiser and of the compactor are tiny here, so they have
// more time while what is left to them shrinks.
func (n *simNode) finish(last, compacted int64) error {
	for before := []int64{math.MaxInt64}; ; {
		err := n.w.quiesce(func() bool {
			c := n.core // a planned stop may still restart the node
			return !n.down && c.Frontier.Complete(nil, nil) >= last && c.MVCC.Pending() == 0 &&
				c.Compactor.Wanted() >= compacted && !c.Compactor.Waiting()
		})
		if err == nil {
			break
		}
		left := before
		if !n.down && n.w.fail == nil {
			garbage, _ := history.Garbage(n.core.MVCC) // 0 after an error
			// Between two passes there is no garbage, because the next one has not raised the threshold yet.
			notBegun := max(n.core.Compactor.Wanted()-n.core.MVCC.Forgotten(), 0)
			left = []int64{n.core.MVCC.Pending(), notBegun, int64(garbage)}
		}
		if slices.Max(left) == 0 || slices.Compare(left, before) >= 0 {
			return fmt.Errorf("the compaction does not end: %w", err)
		}
		before = left
	}
	c := n.core
	if damaged, _ := c.Damaged(); len(damaged) > 0 {
		return fmt.Errorf("the corrupt replicas of the ranges %v are not replaced", damaged)
	}
	return n.checkGarbage()
}

// awaitLastRevision lets all leases end, and all watchers reach the revision after that.
func (w *world) awaitLastRevision() (last, compacted int64, err error) {
	if err := w.quiesce(func() bool { return len(w.leases.attached) == 0 }); err != nil {
		return 0, 0, fmt.Errorf("leases that nobody renews do not end: %v: %w", w.leases.attached, err)
	}
	if err := w.keeper.finish(); err != nil {
		return 0, 0, err
	}
	if err := w.landlord.finish(); err != nil {
		return 0, 0, err
	}
	if last, compacted, err = w.askLastRevision(); err != nil {
		return 0, 0, err
	}
	w.stats.Revision, w.run.Revision = last, last
	reached := func() bool {
		for _, c := range w.clients {
			if !c.reached(last) {
				return false
			}
		}
		return true
	}
	if err := w.quiesce(reached); err != nil {
		return 0, 0, fmt.Errorf("watchers do not reach revision %d: %w", last, err)
	}
	if len(w.leases.attached) > 0 { // The truth had not seen these keys yet.
		return w.awaitLastRevision()
	}
	return last, compacted, nil
}

// askLastRevision asks the sequencer through some node. It asks again after a rejection, and if that node restarts:
// a planned stop may outlast the faults.
func (w *world) askLastRevision() (last, compacted int64, err error) {
	waiting := func() bool { return false }
	current := func() bool {
		if n := w.pick(); n != nil && last == 0 && !waiting() {
			life, answered := n.life, false
			waiting = func() bool { return !answered && n.life == life }
			n.current(func(rev, c int64) { last, compacted, answered = rev, c, true })
		}
		return last > 0
	}
	if err := w.quiesce(current); err != nil {
		return 0, 0, fmt.Errorf("the sequencer does not answer: %w", err)
	}
	return last, compacted, nil
}
