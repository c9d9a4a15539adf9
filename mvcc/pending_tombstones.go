package mvcc

import (
	"bytes"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// PendingTombstones computes the tombstones that MaterialiseStep has yet to write in a span, for a
// reader that visits all versions of the span in order. Together they are the rows that the span
// has once its pending deletions are finished.
type PendingTombstones struct {
	// list is advanced as a step would advance it.
	list []pendingDeletion
	// prefix and above identify the previous version.
	prefix []byte
	above  Place
	key    []byte // scratch
}

// NewPendingTombstones reads the pending deletions of [start, end) in a view; end is empty for the
// end of the keyspace. It returns ErrPending if one begins before start, because the subs of its
// tombstones depend on keys outside the span.
func NewPendingTombstones(view pebble.Reader, start, end []byte) (*PendingTombstones, error) {
	list, err := readPending(view)
	list = slices.DeleteFunc(list, func(p pendingDeletion) bool { return !p.touches(start, end) })
	if slices.ContainsFunc(list, func(p pendingDeletion) bool { return bytes.Compare(p.start, start) < 0 }) {
		err = ErrPending
	}
	return &PendingTombstones{list: list}, err
}

// Above takes the next version row, and returns the tombstone that belongs right before it, or nil.
// The result is valid until the next call. Other rows are ignored.
func (t *PendingTombstones) Above(key, row []byte) (tombstoneKey, tombstone []byte) {
	if len(t.list) == 0 {
		return nil, nil
	}
	prefix, rev, sub, ok := splitVersionKey(key)
	if !ok {
		return nil, nil
	}
	above := t.above
	if !bytes.Equal(prefix, t.prefix) {
		above, t.prefix = Place{Revision: latestRevision}, append(t.prefix[:0], prefix...)
	}
	t.above = Place{rev, sub}
	// Only the first deletion after a version can end it, and only if no other version came between.
	i := slices.IndexFunc(t.list, func(p pendingDeletion) bool { return p.rev > rev && p.covers(prefix) })
	if i < 0 || t.list[i].rev > above.Revision || bytes.Equal(row, tombstoneRow) {
		return nil, nil
	}
	p := &t.list[i]
	at := Place{p.rev, p.takeSub(above.Revision == p.rev)}
	if at == above { // an earlier release could write it before the deletion's row
		return nil, nil
	}
	t.key = appendVersionSuffix(append(t.key[:0], prefix...), at.Revision, at.Sub)
	return t.key, tombstoneRow
}
