package sequencer

import (
	"github.com/hawser-kv/hawser/internal/bump"
	"github.com/hawser-kv/hawser/internal/clock"
)

// bump does what a restore has left to the first sequencer, because the members restore at different times
// and must still agree. It raises the bound and compacts there, and then continues the start. After a failover
// between the two entries, the successor bumps again.
func (s *Sequencer) bump() {
	var nowUnixMs int64
	if s.cfg.UnixMillis != nil {
		nowUnixMs = s.cfg.UnixMillis()
	}
	basis, _ := clock.DecodeMarks([]byte(s.committed.BumpBasis)) // Without one, the age of the data counts as unknown.
	revision := max(bump.Revision(s.committed.Compacted, basis, nowUnixMs), s.bound.proposed+1)
	s.bound.proposed = revision
	s.proposals.raise(revision)
	s.compaction.propose(revision, func() {
		s.bound.load(revision)
		if s.phase == starting {
			s.start()
		}
	})
}
