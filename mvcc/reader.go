package mvcc

import (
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

	// forgotten is the largest revision below which nothing can be read any
	// more. It is durable before the first version goes.
	forgotten atomic.Int64
	// gaps are spans that are complete from a later revision on.
	gaps gaps

	cursors sync.Pool // of *cursor, without an engine iterator
}

// openAt returns a cursor over [lower, upper) of the engine for a read at a revision;
// the caller releases it. ErrCompacted if the revision is forgotten.
func (r *reader) openAt(rev int64, lower, upper []byte, pointReads bool) (*cursor, error) {
	c, err := r.openCursor(lower, upper, pointReads)
	if err != nil {
		return nil, err
	}
	// Only now: what the cursor sees cannot be forgotten any more.
	if rev < max(r.forgotten.Load(), r.gaps.floor(lower, upper)) {
		return nil, errors.Join(ErrCompacted, r.release(c))
	}
	return c, nil
}

// openCursor returns a cursor over the engine's state of now. Point reads want
// the filters of the last level, too: they spare a block for each key that does
// not exist, which is what most first puts of a key meet.
func (r *reader) openCursor(lower, upper []byte, pointReads bool) (*cursor, error) {
	pending := r.pending.list.Load() // before the iterator: see pendings
	it, err := r.db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper, UseL6Filters: pointReads})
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
	if rerr := r.release(c); err == nil {
		return rerr
	}
	return err
}

// readable is the revision from which on all versions are complete.
func (r *reader) readable() int64 { return max(r.forgotten.Load(), r.gaps.floor(nil, nil)) }

// checkReadable returns ErrCompacted for a revision that is forgotten. It is
// called after the iterator that reads at the revision was opened: a revision
// is forgotten before its versions go (revisions.md R9).
func (r *reader) checkReadable(rev int64) error {
	if rev < r.readable() {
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

func (r *reader) recentHead(key []byte, rev int64) (h head, ok bool) {
	pending := r.pending.list.Load() // before the look: see pendings
	v, at, ok := r.recent.head(key, rev)
	if !ok || v.tombstone || pending != nil && pending.killsKey(key, at.Revision, rev) {
		return head{}, ok
	}
	return v.head(at), true
}
