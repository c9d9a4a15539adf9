package mvcc

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// LeaseKeys returns the live keys of [start, end) that are attached to a lease,
// ascending; a nil end is the end of the keyspace. The view is of the newest state: which
// keys a lease had at an older revision is not known. A limit above 0 bounds the work: next is
// where to go on, nil if that were all.
func LeaseKeys(l *Latest, lease int64, start, end []byte, limit int) (keys [][]byte, next []byte, err error) {
	if emptyInterval(start, end) || lease == 0 {
		return nil, nil, nil
	}
	candidates, err := l.leaseCandidates(lease, start, end, limit)
	if err != nil {
		return nil, nil, err
	}
	if n := len(candidates); limit > 0 && n >= limit {
		next = append(bytes.Clone(candidates[n-1]), 0)
	}
	// Rows are hints, as when the key's range left this node and came back.
	attached := candidates[:0]
	for _, key := range candidates {
		h, err := l.Head(key)
		if err != nil {
			return nil, nil, err
		}
		if h.version > 0 && h.lease == lease {
			attached = append(attached, key)
		}
	}
	return attached, next, nil
}

// leaseCandidates returns at least the keys of [start, end) that are attached to the lease, ascending and none twice. With a
// limit above 0 it may leave out those behind the first limit. It reads the lease index or, after that has proved costly, its cache.
func (l *Latest) leaseCandidates(lease int64, start, end []byte, limit int) (found [][]byte, err error) {
	if l.rev != latestRevision {
		return nil, fmt.Errorf("mvcc: keys of a lease at revision %d", l.rev)
	}
	if found, ok := l.s.leases.lookUp(lease, start, end, limit); ok {
		return found, nil
	}
	hidden, err := visitLeaseRows(l.s.db, lease, start, end, func(key []byte) bool {
		found = append(found, key)
		return len(found) != limit
	})
	if hidden >= minHiddenRows+int64(len(found)) {
		l.s.leases.track(lease)
	}
	return found, err
}

// visitLeaseRows visits the keys of [start, end) that the index has for a lease, until fn returns false.
// They belong to fn. It returns the hiddenRows among them.
func visitLeaseRows(db *pebble.DB, lease int64, start, end []byte, fn func(key []byte) bool) (hidden int64, err error) {
	lower, upper := leaseSpan(lease)
	lower = append(lower, start...)
	if end != nil {
		upper = appendLeaseKey(nil, lease, end)
	}
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return 0, fmt.Errorf("mvcc: keys of a lease: %w", err)
	}
	for ok := it.First(); ok; ok = it.Next() {
		if !fn(bytes.Clone(it.Key()[leaseKeyHeaderLen:])) {
			break
		}
	}
	hidden = hiddenRows(it)
	return hidden, errors.Join(it.Error(), it.Close())
}
