package mvcc

import "fmt"

// PrepareBoundary does beforehand what EnsureBoundary would have to read for: a
// run of keys, with what lies between them. It may be called at any time.
func (s *Store) PrepareBoundary(key []byte) error {
	if err := s.counts.index.Cut(key, s.counts.keys()); err != nil {
		return fmt.Errorf("mvcc: prepare boundary %q: %w", key, err)
	}
	return nil
}

// EnsureBoundary tells the counts that a range begins, or ends, at key, as
// revisions grow within a range only. It is called after the batch of the split
// is committed, and at a start for each replica; both before anything new is
// applied to the range and while what was applied to it is committed. It commits
// the boundary itself, without a sync. Counts that disagree with the keys
// there, or whose keys cannot be read, are distrusted.
func (s *Store) EnsureBoundary(key []byte) error {
	if err := s.counts.index.EnsureBoundary(key, s.counts.keys()); err != nil {
		return fmt.Errorf("mvcc: %w", err)
	}
	return nil
}

// ReleaseBoundary takes EnsureBoundary back when two ranges become one, after the batch of the merge
// is committed.
func (s *Store) ReleaseBoundary(key []byte) { s.counts.index.ReleaseBoundary(key) }
