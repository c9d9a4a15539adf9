package mvcc

import "github.com/cockroachdb/pebble/v2"

// This file reads an engine that has no open Store, such as a read-only one.

// PendingDeletionsIn returns the span deletions whose tombstones are not written yet.
func PendingDeletionsIn(r pebble.Reader) ([]PendingSpan, error) {
	list, err := readPending(r)
	return newPendingList(list).spans(func(*pendingDeletion) bool { return true }), err
}

// PendingIn reports whether a deletion that touches [start, end) is pending in a view of an engine.
func PendingIn(r pebble.Reader, start, end []byte) (bool, error) {
	list, err := readPending(r)
	return newPendingList(list).from(start, end, 0) != latestRevision, err
}

// FirstEventKey returns the key of the first change of a revision, or nil if the revision index
// lacks it. index iterates over an EventSpan, and the key is valid until it moves.
func FirstEventKey(index *pebble.Iterator, rev int64) ([]byte, error) {
	if !index.SeekGE(appendEventKey(nil, rev, 0, nil)) {
		return nil, index.Error()
	}
	at, sub, key, err := splitEventKey(index.Key())
	if err != nil || at != rev || sub != 0 {
		return nil, err
	}
	return key, nil
}
