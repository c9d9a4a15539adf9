package mvcc

import (
	"cmp"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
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
	return r.withCursor(lower, upper, false, read)
}

// withCursor calls read with a cursor of openCursor.
func (r *reader) withCursor(lower, upper []byte, pointReads bool, read func(*cursor) error) error {
	c, err := r.openCursor(lower, upper, pointReads)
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

// seekKey calls use with the version of a key at a revision, from the engine. ErrCompacted as for withSpanAt.
func (r *reader) seekKey(key []byte, rev int64, need detail, use func(row) error) error {
	return r.withCursor(nil, nil, true, func(c *cursor) error {
		if err := r.checkKey(rev, key); err != nil {
			return err
		}
		found, err := c.seekVersion(key, rev, need)
		return cmp.Or(err, use(found))
	})
}

// openCursor returns a cursor over the engine's state of now. Point reads want
// the filters of the last level, too: they spare a block for each key that does
// not exist, which is what most first puts of a key meet. But a filter that is not cached
// costs up to a megabyte, many times that block.
func (r *reader) openCursor(lower, upper []byte, pointReads bool) (*cursor, error) {
	pending := r.pending.all() // before the iterator: see pendings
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

// recentRow answers a read of key at rev from the recent versions, and copies the value to buffer if it is
// needed. ok is false if they do not tell.
func (r *reader) recentRow(buffer, key []byte, rev int64, need detail) (found row, ok bool) {
	pending := r.pending.all() // before the look: see pendings
	found, ok = r.recent.read(buffer, key, rev, need)
	found.tombstone = found.tombstone || ok && pending.killsKey(key, found.modRevision, rev)
	return found, ok
}
