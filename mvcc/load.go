package mvcc

import (
	"fmt"

	"github.com/hawser-kv/hawser/internal/durable"
)

// Loaded tells a new store that the versions of [start, end), end nil for the end of the keyspace,
// were ingested into its engine, and counts them. It reads no version if their outline, which may be nil, is complete. Load the ranges in key
// order and call Loaded after each, so that it reads one range at a time. The caller also ingests
// the rows of a Deriver, and then closes the store.
func (s *Store) Loaded(start, end []byte, versions *Outline) error {
	b := s.db.NewBatch()
	defer b.Close() // Never committed: a load that fails is discarded as a whole.
	if err := s.counts.index.Invalidate(b, start, end); err != nil {
		return err
	}
	if err := s.counts.index.Reset(start, end, s.outlined(start, end, versions, func() {})); err != nil {
		return fmt.Errorf("mvcc: count [%q, %q): %w", start, end, err)
	}
	return nil
}

// IsCompactedEvent reports whether key is that of an event row which a compaction at rev removes.
func IsCompactedEvent(key []byte, rev int64) bool {
	if len(key) == 0 || key[0] != durable.EventPrefix { // formatting the error would be slow
		return false
	}
	at, _, _, err := splitEventKey(key)
	return err == nil && at < rev
}
