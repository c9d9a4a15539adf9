package simulation

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"
)

// worker draws one of the store's workers.
func (n *simNode) worker() int { return n.w.rng.IntN(n.core.Store.Workers()) }

// round has some workers do a round each.
func (n *simNode) round() error {
	for range 1 + n.w.rng.IntN(n.core.Store.Workers()) {
		if _, err := n.runRound(n.worker()); err != nil {
			return n.faulted(err)
		}
	}
	return nil
}

// runRound has a worker do a round, unless it is stalled. Its Raft messages then leave.
func (n *simNode) runRound(shard int) (bool, error) {
	if n.stalledWorker.stalls(shard, n.w.time.now) {
		return false, nil
	}
	outermost := len(n.committing) == 0
	if outermost {
		n.w.auditor.verify(n)
	}
	worked, err := n.core.Store.RunRound(shard)
	if outermost && worked && err == nil {
		n.w.auditor.verify(n)
		n.w.failedIf(n.checkNewCounts())
	}
	if err == nil && len(n.mistakes.owed) > 0 {
		err = n.answerEarly()
	}
	n.sendFrames()
	return worked, err
}

// beforeCommit runs before a worker of one life of the node commits its batch. Others may act first,
// and the node may crash.
func (n *simNode) beforeCommit(life, shard int, b *pebble.Batch) error {
	w := n.w
	if n.life == life {
		if err := n.interleave(shard); err != nil {
			return err
		}
		if err := eachRow(b, func(op pebble.InternalKeyKind, key, _ []byte) { w.aimer.writing(n, op, key) }); err != nil {
			return err
		}
		if w.aimer.crashesBeforeCommit(n) {
			n.crashAfter = 1
		}
	}
	if n.crashAfter > 0 {
		n.crashAfter--
		if n.crashAfter == 0 {
			n.crashed = true
			return errCrash
		}
	}
	// The auditor comes last, because making room syncs what was written before this batch.
	return errors.Join(w.beforeCommit(b), n.committingHeads(b), n.cpu.charge(shard, b), n.makeRoom(b), w.auditor.committing(n, b))
}

// interleave has, now and then, others act between what a shard has staged and its
// commit, as on several cores: another worker does a round, the materialiser or the
// compactor a step, and the disk takes what was committed so far, so that a crash leaves
// just that.
func (n *simNode) interleave(shard int) error {
	w := n.w
	n.committing[shard] = true
	defer delete(n.committing, shard)
	if other := n.worker(); w.rng.IntN(3) == 0 && !n.committing[other] {
		if _, err := n.runRound(other); err != nil {
			return err
		}
	}
	if w.rng.IntN(4) == 0 && !n.leftToTasks() {
		if err := n.materialise(); err != nil {
			return err
		}
	}
	if w.rng.IntN(8) == 0 && !n.leftToTasks() {
		if _, err := n.core.Compactor.Step(); err != nil {
			return err
		}
	}
	if n.syncsNow(8) {
		return n.core.Store.SyncLog()
	}
	return nil
}

// materialise writes out some of a large deletion.
func (n *simNode) materialise() error {
	_, err := n.core.Materialiser.Step()
	return err
}
