package mvcc

import (
	"cmp"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// reader is what every read of versions rests on, in this order: what is pending is
// looked at before the engine or the recent versions, as a deletion moves from the
// list into them; what is forgotten is looked at last, as a revision is forgotten
// before its versions go (revisions.md R9). Safe for concurrent use.
type reader struct {
	// indexEpoch is odd while the revision index is being rebuilt.
	indexEpoch atomic.Uint64

	db      *pebble.DB
	pending *pendings
	recent  *recent
	heads   headRows

	lastImport lastImport

	// filtersExceedCache is that of Host.
	filtersExceedCache func() bool

	// gaps has the GC thresholds, and forgotten is a revision that none is below.
	gaps      gaps
	forgotten atomic.Int64

	cursors sync.Pool // of *cursor, without an engine iterator
}

// withSpan calls read with a cursor over the versions of [start, end), unless that has no keys. A nil end is the
// end of the keyspace.
func (r *reader) withSpan(start, end []byte, read func(*cursor) error) error {
	if emptyInterval(start, end) {
		return nil
	}
	lower, upper := VersionSpan(start, end)
	c, err := r.openCursor(lower, upper, false)
	if err != nil {
		return err
	}
	return r.releaseAfter(c, read(c))
}

// withSpanAt is withSpan for a read at a revision. ErrCompacted if that is below a GC threshold in the span.
func (r *reader) withSpanAt(rev int64, start, end []byte, read func(*cursor) error) error {
	return r.withSpan(start, end, func(c *cursor) error {
		// Only now: what the cursor sees cannot be forgotten any more.
		if r.gaps.Hides(rev, start, end) {
			return ErrCompacted
		}
		return read(c)
	})
}

// openKeyAt returns a cursor for a point read at a revision, which the caller releases. ErrCompacted as for withSpanAt.
func (r *reader) openKeyAt(rev int64, key []byte) (*cursor, error) {
	c, err := r.openCursor(nil, nil, true)
	if err != nil {
		return nil, err
	}
	if err := r.checkKey(rev, key); err != nil {
		return nil, errors.Join(err, r.release(c))
	}
	return c, nil
}

// openCursor returns a cursor over the engine's state of now. Point reads want
// the filters of the last level, too: they spare a block for each key that does
// not exist, which is what most first puts of a key meet. But a filter that is not cached
// costs up to a megabyte, many times that block.
func (r *reader) openCursor(lower, upper []byte, pointReads bool) (*cursor, error) {
	pending := r.pending.list.Load() // before the iterator: see pendings
	lastFilters := pointReads && !r.filtersExceedCache()
	it, err := r.db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper, UseL6Filters: lastFilters})
	if err != nil {
		return nil, fmt.Errorf("mvcc: open iterator: %w", err)
	}
	c := r.newCursor()
	c.it, c.pending = it, pending
	return c, nil
}

func (r *reader) newCursor() *cursor {
	if c, ok := r.cursors.Get().(*cursor); ok {
		c.heads = r.heads.exist.Load()
		return c
	}
	return &cursor{heads: r.heads.exist.Load()}
}

// release closes the iterator and gives the cursor back.
func (r *reader) release(c *cursor) error {
	err := c.it.Close()
	c.it, c.row, c.pending = nil, nil, nil
	c.arena, c.hint.at = arena{}, Place{}
	r.cursors.Put(c)
	if err != nil {
		return fmt.Errorf("mvcc: close iterator: %w", err)
	}
	return nil
}

// releaseAfter releases a cursor after a read that ended with err.
func (r *reader) releaseAfter(c *cursor, err error) error {
	return cmp.Or(err, r.release(c))
}

// checkKey returns ErrCompacted for a revision below a key's GC threshold. Call it after the key was
// read, or its iterator opened: a threshold rises before its versions go (R9).
func (r *reader) checkKey(rev int64, key []byte) error {
	if r.gaps.byKey().HidesKey(rev, key) {
		return ErrCompacted
	}
	return nil
}

// checkAnyKey returns ErrCompacted for a revision at which no key can be read.
func (r *reader) checkAnyKey(rev int64) error {
	if rev < r.gaps.byKey().Lowest(nil, nil) {
		return ErrCompacted
	}
	return nil
}

// recentGet answers a read of key at rev from the recent versions. ok is false
// if they do not tell.
func (r *reader) recentGet(key []byte, rev int64) (kv *mvccpb.KeyValue, ok bool, err error) {
	var few [512]byte
	pending := r.pending.list.Load() // before the look: see pendings
	row, modRevision, ok := r.recent.get(few[:0], key, rev)
	if !ok {
		return nil, false, nil
	}
	v, err := decodeVersionValue(row, modRevision)
	if err != nil {
		return nil, false, err
	}
	if v.tombstone || pending != nil && pending.killsKey(key, modRevision, rev) {
		return nil, true, nil
	}
	kv, err = newKeyValue(key, &v, modRevision)
	return kv, err == nil, err
}

func (r *reader) recentHead(key []byte, rev int64) (h Head, ok bool) {
	pending := r.pending.list.Load() // before the look: see pendings
	v, at, ok := r.recent.head(key, rev)
	if !ok || v.tombstone || pending != nil && pending.killsKey(key, at.Revision, rev) {
		return Head{}, ok
	}
	return v.head(at), true
}
