package counts

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
)

// The stored counts are those of the stored keys at every moment, because the batch that creates or
// deletes a key also writes the count of its run. Rows of one range must therefore be written in the
// order of its batches. So they are written only by Apply, or by a caller who holds the range still.
//
// Runs are split and merged at any time, but only in memory. The rows of before stay true until one of
// their keys changes, and the batch of that change replaces them.

// storage is how a run relates to the rows. dirty and chunks are guarded by the page's lock, and the rest by
// Index.mu.
type storage struct {
	// id names the run's rows. It is 0 for a run that a split or merge has made since.
	id uint64
	// dirty says that the count row differs from the run.
	dirty  bool
	chunks chunks
	// tied says that the run and its predecessor come from one stored run, so they are stored together.
	tied bool
	// obsolete are the stored runs that go when this one is stored.
	obsolete []storedRun
}

type storedRun struct {
	start  []byte
	id     uint64
	chunks chunks
}

// inheritRows makes the rows of o, which may be r itself, obsolete when r is stored.
func (r *run) inheritRows(o *run) {
	if o != r {
		r.obsolete, o.obsolete = append(r.obsolete, o.obsolete...), nil
	}
	if o.id != 0 {
		r.obsolete = append(r.obsolete, storedRun{o.start, o.id, o.chunks})
		o.id = 0
		o.chunks = chunks{}
	}
}

// stageChanges writes the rows of the runs that the changes of a revision have touched.
func (x *Index) stageChanges(b *pebble.Batch, changes []Change) error {
	for i := range changes {
		c := &changes[i]
		for key := c.Key; ; {
			end, err := x.stageRun(b, c, key)
			if err != nil {
				return err
			}
			if key = end; c.Live == nil || !endBefore(end, c.End) {
				break
			}
		}
	}
	return nil
}

// stageRun writes the rows of the run that holds key if they are out of date, and returns its end.
func (x *Index) stageRun(b *pebble.Batch, c *Change, key []byte) (end []byte, err error) {
	d := &x.mu.dir
	x.mu.RLock()
	for _, s := range x.mu.invalid.open {
		// The batch of Invalidate may have been given up, and this change was not counted.
		if s.holds(key) || c.Live != nil && s.overlaps(span{key, c.End}) {
			err = errors.Join(err, b.Set(invalidKey(s), invalidRow, nil))
		}
	}
	at := d.find(key)
	p := d.pages[at.page]
	if r := p.runs[at.run]; r.id != 0 {
		defer x.mu.RUnlock()
		p.mu.Lock()
		defer p.mu.Unlock()
		if r.dirty && err == nil {
			err = x.stageCountLocked(b, p, r)
		}
		return d.runEnd(at), err
	}
	x.mu.RUnlock()
	x.mu.Lock()
	defer x.mu.Unlock()
	at = d.find(key)
	return d.runEnd(at), errors.Join(err, x.stageTiedLocked(b, at))
}

// stageTiedLocked stores a run and those that it is tied to, in place of the rows that they come from.
func (x *Index) stageTiedLocked(b *pebble.Batch, at location) (err error) {
	d := &x.mu.dir
	for d.at(at).tied {
		at = d.previous(at)
	}
	runs := []*run{d.at(at)}
	for at = d.next(at); at.page < len(d.pages) && d.at(at).tied; at = d.next(at) {
		runs = append(runs, d.at(at))
	}
	for _, r := range runs {
		r.inheritRows(r)
		for _, old := range r.obsolete {
			err = errors.Join(err, b.Delete(startKey(old.start), nil), b.Delete(appendCountKey(nil, old.id), nil), old.chunks.stageRemoval(b, old.id))
		}
	}
	for _, r := range runs {
		x.mu.lastID++
		r.storage = storage{id: x.mu.lastID}
		err = errors.Join(err, r.stageStart(b), x.stageCountLocked(b, d.pages[d.page(r.start)], r))
	}
	return err
}

// stageAllLocked writes every row that is out of date.
func (x *Index) stageAllLocked(b *pebble.Batch) (err error) {
	d, all := &x.mu.dir, x.mu.foreignRows
	if all {
		for _, prefix := range [][]byte{{durable.CountPrefix}, durable.MVCCMeta(checkpointPrefix), durable.MVCCMeta(rowsPrefix)} {
			err = errors.Join(err, b.DeleteRange(prefix, prefixEnd(prefix), nil))
		}
		for _, s := range x.mu.invalid.open {
			err = errors.Join(err, b.Set(invalidKey(s), invalidRow, nil))
		}
		d.each(span{}, func(_ *page, r *run, _ []byte) { r.storage = storage{} })
	}
	if x.mu.corruptRows {
		err = errors.Join(err, x.stageOverCorruptionLocked(b))
	}
	x.mu.foreignRows = false
	for at := (location{}); at.page < len(d.pages) && err == nil; at = d.next(at) {
		if r := d.at(at); r.id == 0 {
			err = x.stageTiedLocked(b, at)
		} else if r.dirty {
			err = x.stageCountLocked(b, d.pages[at.page], r)
		}
	}
	return err
}

// stageOverCorruptionLocked removes all start and count rows, of which some are corrupt, and has the
// intact runs written again. They keep their IDs and chunks. All other chunks go.
func (x *Index) stageOverCorruptionLocked(b *pebble.Batch) (err error) {
	x.mu.corruptRows = false
	for _, prefix := range [][]byte{durable.MVCCMeta(startPrefix), durable.MVCCMeta(countPrefix)} {
		err = errors.Join(err, b.DeleteRange(prefix, prefixEnd(prefix), nil))
	}
	for _, id := range x.mu.lostIDs {
		err = errors.Join(err, b.DeleteRange(chunkKey(id, 0), chunkKey(id+1, 0), nil))
	}
	x.mu.lostIDs = nil
	x.mu.dir.each(span{}, func(_ *page, r *run, _ []byte) {
		if r.id != 0 {
			r.dirty = true
			err = errors.Join(err, r.stageStart(b))
		}
	})
	return err
}

// restructure calls change with Index.mu held, and a batch for the rows of runs to which nothing is being
// applied. It commits the batch, without a sync, before the next call begins, as both may cut one run.
func (x *Index) restructure(change func(b *pebble.Batch) error) (err error) {
	x.restructureMu.Lock()
	defer x.restructureMu.Unlock()
	b := x.engine.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	x.mu.Lock()
	err = change(b)
	x.mu.Unlock()
	if err != nil || b.Empty() {
		return err
	}
	return b.Commit(pebble.NoSync)
}

// Checkpoint stores the splits and merges of runs that are not stored yet, without a sync. It only spares
// the next start from repeating them. Everything that was applied is committed, and nothing is applied meanwhile.
func (x *Index) Checkpoint() error { return x.restructure(x.stageAllLocked) }
