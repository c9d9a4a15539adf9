package mvcc

import "github.com/cockroachdb/pebble/v2"

// This file reads an engine that has no open Store, such as a read-only one.

// SpanDeletion hides the versions of [Start, End) that are older than Revision. End is nil for the
// end of the keyspace.
type SpanDeletion struct {
	Revision   int64
	Start, End []byte
}

// PendingDeletionsIn returns the span deletions whose tombstones are not written yet.
func PendingDeletionsIn(r pebble.Reader) (deletions []SpanDeletion, err error) {
	err = visitMeta(r, pendingName, func(rest, row []byte) error {
		d, err := decodePending(rest, row)
		deletions = append(deletions, SpanDeletion{d.rev, d.start, d.end})
		return err
	})
	return deletions, err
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
