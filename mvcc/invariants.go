package mvcc

import "github.com/hawser-kv/hawser/internal/invariants"

// checksInvariants is false for a store that a test damages on purpose.
func (s *Store) checksInvariants() bool { return !s.damaged.Load() }

// panicOnMismatch keeps a repair from hiding the fault that made it necessary. Counts that
// cannot be loaded are the disk's fault, and an inherited deletion may be an earlier release's.
func (s *Store) panicOnMismatch() {
	next := s.onMismatch
	s.onMismatch = func(m Mismatch) {
		if s.checksInvariants() && s.counts.index != nil && !m.Inherited {
			invariants.Failf("%s of [%q, %q): %s", m.Kind, m.Start, m.End, m.Detail)
		}
		next(m)
	}
}
