package sequencer

// startMerge begins to merge x with its right neighbour, and reports whether it did. It
// refuses until the replicas can apply a merge.
func (s *Sequencer) startMerge(x *ledger) bool { return false }

// merging reports whether the range takes part in a merge.
func (x *ledger) merging() bool { return false }
