package sequencer

const (
	// bumpEpochUnixMs is 2024-01-01. A late one keeps revisions exact in JSON's numbers, and within
	// what a tenant's import accepts.
	bumpEpochUnixMs = 1_704_067_200_000
	// minBump is for a clock that shows a date before the epoch.
	minBump     = 1_000_000_000
	microsPerMs = 1000
)

// bumpedRevision returns the revision with which a cluster that was restored at a revision begins: the
// microseconds since an epoch. No cluster assigns revisions as fast for long, so it is above those of
// the lost cluster, and of every earlier restore. A history that is ahead of the clock stays ahead.
func bumpedRevision(restored, nowUnixMs int64) int64 {
	elapsed := max((nowUnixMs-bumpEpochUnixMs)*microsPerMs, minBump)
	if elapsed > restored {
		return elapsed
	}
	return restored + elapsed
}

// bump does what a restore has left to the first sequencer, because the members restore at different times
// and must still agree. It raises the bound and compacts there, and then continues the start. After a failover
// between the two entries, the successor bumps again.
func (s *Sequencer) bump() {
	var nowUnixMs int64
	if s.cfg.UnixMillis != nil {
		nowUnixMs = s.cfg.UnixMillis()
	}
	revision := max(bumpedRevision(s.committed.Compacted, nowUnixMs), s.bound.proposed+1)
	s.bound.proposed = revision
	s.proposals.raise(revision)
	s.compaction.propose(revision, func() {
		s.bound.load(revision)
		if s.phase == starting {
			s.start()
		}
	})
}
