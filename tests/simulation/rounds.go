package simulation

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

// runRound has a worker do a round, whose Raft messages then leave.
func (n *simNode) runRound(shard int) (bool, error) {
	outermost := len(n.committing) == 0
	if outermost {
		n.w.auditor.verify(n)
	}
	worked, err := n.core.Store.RunRound(shard)
	if outermost && err == nil {
		n.w.auditor.verify(n)
	}
	if err == nil && len(n.mistakes.owed) > 0 {
		err = n.answerEarly()
	}
	n.sendFrames()
	return worked, err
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
		w.stats.Interleaved++
	}
	if w.rng.IntN(4) == 0 {
		if err := n.materialise(); err != nil {
			return err
		}
	}
	if w.rng.IntN(8) == 0 {
		if _, err := n.core.Compactor.Step(); err != nil {
			return err
		}
	}
	if w.rng.IntN(8) == 0 {
		return n.core.Store.SyncLog()
	}
	return nil
}

// materialise writes out some of a large deletion.
func (n *simNode) materialise() error {
	if n.core.MVCC.Pending() > 0 {
		n.w.stats.Written++
	}
	_, err := n.core.Materialiser.Step()
	return err
}
