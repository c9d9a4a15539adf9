package mvcc

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
)

// IndexSweep is a position in a pass over the revision index and the lease index. The zero value
// is the start.
type IndexSweep struct {
	next []byte
	// end, unless it is nil, ends the pass within the revision index.
	end []byte
}

// EventSweep returns the start of a pass over only the rows of the revision index from first to last.
func EventSweep(first, last int64) IndexSweep {
	lower, upper := EventSpan(first, last)
	return IndexSweep{next: lower, end: upper}
}

// SweepIndexes visits at most maxRows index rows, and deletes those whose key is stale. The caller
// guarantees that stale keys have no versions and get none during the call.
func (s *Store) SweepIndexes(at *IndexSweep, maxRows int, stale func(key []byte) bool) (done bool, err error) {
	if at.next == nil {
		at.next = []byte{durable.EventPrefix}
	}
	prefix, header := at.next[0], eventKeyHeaderLen
	if prefix == durable.LeasePrefix {
		header = leaseKeyHeaderLen
	}
	end := at.end
	if end == nil {
		end = []byte{prefix + 1}
	}
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: at.next, UpperBound: end})
	if err != nil {
		return false, err
	}
	b := s.db.NewBatch()
	defer func() { err = errors.Join(err, it.Close(), b.Close()) }()
	ok := it.First()
	for ; ok && maxRows > 0; ok, maxRows = it.Next(), maxRows-1 {
		if k := it.Key(); len(k) > header && stale(k[header:]) {
			if err := b.Delete(k, nil); err != nil {
				return false, err
			}
		}
	}
	if err := it.Error(); err != nil {
		return false, fmt.Errorf("mvcc: sweep the indexes: %w", err)
	}
	if err := b.Commit(pebble.NoSync); err != nil {
		return false, err
	}
	switch {
	case ok:
		at.next = bytes.Clone(it.Key())
	case prefix == durable.EventPrefix && at.end == nil:
		at.next = []byte{durable.LeasePrefix}
	default:
		at.next = nil
	}
	return at.next == nil, nil
}

// BlockedSpans returns the deletions that are not written out while this process lives, oldest first.
func (s *Store) BlockedSpans() []PendingSpan {
	return s.pending.all().spans(func(p *pendingDeletion) bool { return p.blocked })
}

// DropBlocked abandons the blocked deletions that touch [start, end), in one synced commit with
// b. Their keys reappear, so b must take every replica that has such keys out of service for good.
func (s *Store) DropBlocked(b *pebble.Batch, start, end []byte) error {
	s.pending.step.Lock()
	defer s.pending.step.Unlock()
	var dropped []pendingDeletion
	for p := range s.pending.all().each() {
		if p.blocked && p.touches(start, end) {
			if err := b.Delete(p.key(), nil); err != nil {
				return err
			}
			dropped = append(dropped, *p)
		}
	}
	if err := b.Commit(pebble.Sync); err != nil {
		return err
	}
	for _, p := range dropped {
		s.pending.set(p, false)
	}
	return nil
}
