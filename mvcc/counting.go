package mvcc

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc/counts"
)

const (
	// minCheckpointEvents is the number of events between two checkpoints of
	// the counts, while the runs are few: so many are replayed at a start.
	minCheckpointEvents = 64 << 10
	// checkpointEventsPerRun lets checkpoints come at longer intervals in a
	// large store, as each may write every run.
	checkpointEventsPerRun = 16
	// checkEvery is the number of events after which Apply looks whether a checkpoint is
	// due.
	checkEvery = 4 << 10

	// maintainEvery is the number of Apply calls from one look for runs to be
	// split to the next, and maintainRuns the number of runs that one looks at:
	// about a millisecond each.
	maintainEvery = 32
	maintainRuns  = 4
)

// liveCounts is the count index with what it needs from the engine: checkpoints of
// it, what a start replays, and looks at the keys. The index is ahead of the engine by
// what is staged and not committed.
type liveCounts struct {
	index  *counts.Index
	db     *pebble.DB
	reader *reader
	// interval is Options.CheckpointEvents.
	interval int64

	sync.Mutex // held by who writes a checkpoint or maintains

	applied atomic.Int64 // newest revision applied
	events  atomic.Int64 // since the last checkpoint
	due     atomic.Int64 // number of events at which the next one is thought of
	calls   atomic.Int64 // of Apply
}

// load reads the count index and tells it again what came after its last checkpoint. If the
// checkpoint is corrupt, it counts all keys.
func (c *liveCounts) load(opts counts.Options, mismatches mismatchReporter) error {
	x, from, err := counts.Load(c.db, c.reader.forgotten.Load(), opts)
	if pebble.IsCorruptionError(err) {
		mismatches.report(Mismatch{Kind: DerivedCounts, Detail: err.Error()})
		if err := c.commitNotes(counts.Discard); err != nil {
			return err
		}
		x, from, err = counts.Load(c.db, c.reader.forgotten.Load(), opts)
	}
	if err != nil {
		return err
	}
	x.OnMismatch(func(m counts.Mismatch) {
		mismatches.report(Mismatch{Kind: DerivedCounts, Start: m.Start, End: m.End, Detail: m.Detail})
	})
	c.index = x
	c.due.Store(cmp.Or(c.interval, checkEvery))
	if err := c.replay(from); err != nil {
		return err
	}
	return c.commitNotes(func(b *pebble.Batch) error { return x.Recover(b, c.keys()) })
}

// keys lets the index look at the keys.
func (c *liveCounts) keys() keyScanner { return keyScanner{c.reader} }

// commitNotes commits what f has to note of the counts.
func (c *liveCounts) commitNotes(f func(b *pebble.Batch) error) (err error) {
	b := c.db.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	if err := f(b); err != nil || b.Empty() {
		return err
	}
	return b.Commit(pebble.NoSync)
}

// staged is told of what Apply staged, before it stages the next.
func (c *liveCounts) staged(rev int64, events int) {
	for {
		old := c.applied.Load()
		if rev <= old || c.applied.CompareAndSwap(old, rev) {
			break
		}
	}
	c.events.Add(int64(events))
}

// skipEventsUpTo makes every later checkpoint start its replay above rev. Event rows outlive the
// versions that a snapshot removes, and a replay of those rows would count keys that are gone.
func (c *liveCounts) skipEventsUpTo(rev int64) { c.staged(rev, 0) }

// tend writes a checkpoint when one is due and splits runs that grew too
// large. It is called before Apply stages anything: so mostly the batches before
// are committed.
func (c *liveCounts) tend() error {
	calls := c.calls.Add(1)
	if c.events.Load() >= c.due.Load() && c.TryLock() {
		err := c.maybeCheckpointLocked()
		c.Unlock()
		if err != nil {
			return err
		}
	}
	if c.index.NeedsMaintenance() && calls%maintainEvery == 0 && c.TryLock() {
		defer c.Unlock()
		// An error says that the keys of a run, which may belong to any range, cannot be
		// read: for damage, or for a shortage, as of file descriptors. It must not stop
		// what is applied now. The run stays whole, which is slower and as exact, until
		// a later look; whoever needs its keys meets the error.
		_ = c.index.Maintain(c.keys(), maintainRuns)
	}
	return nil
}

func (c *liveCounts) maybeCheckpointLocked() error {
	events := c.events.Load()
	if events < c.due.Load() {
		return nil // somebody was faster
	}
	if c.interval == 0 && events < max(minCheckpointEvents, checkpointEventsPerRun*int64(c.index.Runs())) {
		c.due.Store(events + checkEvery)
		return nil
	}
	return c.checkpointLocked(pebble.NoSync, nil)
}

// checkpoint stores the counts now, without a sync.
func (c *liveCounts) checkpoint() error {
	c.Lock()
	defer c.Unlock()
	return c.checkpointLocked(pebble.NoSync, nil)
}

// checkpointLocked writes what a start would otherwise have to replay. What stage
// puts into the batch is committed with it.
func (c *liveCounts) checkpointLocked(sync *pebble.WriteOptions, stage func(b *pebble.Batch) error) (err error) {
	b := c.db.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	events := c.events.Load()
	err = c.index.Checkpoint(b, c.applied.Load(), func() error {
		if stage != nil {
			if err := stage(b); err != nil {
				return err
			}
		}
		return b.Commit(sync)
	})
	if err != nil {
		return fmt.Errorf("mvcc: checkpoint of the counts: %w", err)
	}
	c.due.Store(c.events.Add(-events) + cmp.Or(c.interval, checkEvery))
	return nil
}

// replay applies the creations and deletions among the event rows from a
// revision on, revision by revision.
func (c *liveCounts) replay(from int64) (err error) {
	lower, upper := EventSpan(from, latestRevision)
	it, err := c.db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return fmt.Errorf("mvcc: replay counts: %w", err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	var (
		at      int64
		changes []counts.Change
		names   []byte // the bytes of the keys in changes
	)
	flush := func() error {
		err := c.index.Apply(nil, at, changes)
		changes, names = changes[:0], names[:0]
		return err
	}
	var pending pendingList // not told yet
	if list := c.reader.pending.list.Load(); list != nil {
		pending = *list
	}
	begin := func(rev int64) (err error) {
		if rev != at {
			err = flush()
			at = rev
		}
		return err
	}
	// tell tells of what is pending before a place.
	tell := func(rev int64, sub uint32) error {
		for len(pending) > 0 && (pending[0].rev < rev || pending[0].rev == rev && pending[0].next <= sub) {
			p := &pending[0]
			pending = pending[1:]
			if p.rev < from {
				continue
			}
			if err := begin(p.rev); err != nil {
				return err
			}
			changes = append(changes, p.change(c.keys()))
		}
		return nil
	}
	whole := c.reader.pending.list.Load()
	for ok := it.First(); ok; ok = it.Next() {
		rev, sub, key, err := splitEventKey(it.Key())
		if err != nil {
			return err
		}
		if whole.names(rev, sub, key) {
			continue // told of as a part of the span
		}
		event, err := decodeEventValue(it.Value(), rev)
		if err != nil {
			c.index.Distrust(key, rev, "an event row is malformed")
			continue
		}
		if err := tell(rev, sub); err != nil {
			return err
		}
		if err := begin(rev); err != nil {
			return err
		}
		delta := 0
		switch event.kind {
		case eventCreate:
			delta = +1
		case eventDelete:
			delta = -1
		default:
			continue
		}
		n := len(names)
		names = append(names, key...)
		changes = append(changes, counts.Change{Key: names[n:len(names):len(names)], Delta: delta})
	}
	if err := it.Error(); err != nil {
		return fmt.Errorf("mvcc: replay counts: %w", err)
	}
	if err := tell(latestRevision, 0); err != nil {
		return err
	}
	return flush()
}

// count returns the number of keys in [start, end) that are live at rev.
func (c *liveCounts) count(start, end []byte, rev int64) (int64, error) {
	return c.countWith(c.keys(), start, end, rev)
}

// countWith is count with a choice of how to look at keys.
func (c *liveCounts) countWith(keys counts.Scanner, start, end []byte, rev int64) (int64, error) {
	if list := c.reader.gaps.list.Load(); list != nil {
		if lower, upper := VersionSpan(start, end); rev < c.reader.gaps.floor(lower, upper) {
			return 0, ErrCompacted
		}
	}
	n, err := c.index.Count(start, end, rev, keys)
	if errors.Is(err, counts.ErrForgotten) {
		return 0, ErrCompacted
	}
	return n, err
}

// keyScanner looks at keys for the count index.
type keyScanner struct{ r *reader }

// CountAt implements counts.Scanner.
func (k keyScanner) CountAt(start, end []byte, rev, every int64, mark func(key []byte)) (n int64, err error) {
	if emptyInterval(start, end) {
		return 0, nil
	}
	lower, upper := VersionSpan(start, end)
	c, err := k.r.openAt(rev, lower, upper, false)
	if err != nil {
		return 0, err
	}
	n, err = c.count(rev, every, mark)
	return n, k.r.releaseAfter(c, err)
}

// count does what counts.Scanner.CountAt says within the iterator's bounds.
func (c *cursor) count(rev, every int64, mark func(key []byte)) (n int64, err error) {
	var key []byte
	err = c.scan(rev, ScanOptions{}, livenessOnly, func(r row) (bool, error) {
		if every != 0 && n != 0 && n%every == 0 {
			var err error
			if key, err = appendUserKey(key[:0], r.prefix); err != nil {
				return false, err
			}
			mark(key)
		}
		n++
		return true, nil
	})
	return n, err
}

// History implements counts.Scanner. It does not ask whether the revision after is
// readable: the index folds what was forgotten meanwhile, and needs only its sums.
func (k keyScanner) History(start, end []byte, after int64, fn func(key []byte, rev int64, delta int) error) error {
	if emptyInterval(start, end) {
		return nil
	}
	lower, upper := VersionSpan(start, end)
	c, err := k.r.openCursor(lower, upper, false)
	if err != nil {
		return err
	}
	return errors.Join(c.history(after, &k.r.gaps, fn), k.r.release(c))
}

// GapFloor returns the highest floor of a gap in [start, end), or 0. The count index needs it to
// split a run.
func (k keyScanner) GapFloor(start, end []byte) int64 { return k.r.gaps.floor(VersionSpan(start, end)) }

// maxHistorySteps is the number of versions of a key that a history steps over
// before it jumps to the revision in which the key was created.
const maxHistorySteps = 3

// history visits the creations and deletions of every key within the iterator's
// bounds that came after a revision, the newest first, and then, if the key was
// live at that revision, a creation at it. Versions that only changed a key are
// jumped over: what it costs depends on keys, creations and deletions.
//
// In a gap, the state at its floor stands for that at from. A creation dated at the floor would
// make the index ignore changes below it that the replica has yet to apply.
func (c *cursor) history(from int64, gaps *gaps, fn func(key []byte, rev int64, delta int) error) error {
	var key []byte
	started := false
	after := from
	created := int64(-1) // create revision of the life of the key that is told already
	until := int64(0)    // what is older ended at or before it
	steps := 0
	for ok := c.it.First(); ok; {
		if IsHeadKey(c.it.Key()) {
			var err error
			if ok, err = c.passHead(); err != nil {
				return err
			}
			continue
		}
		prefix, rev, sub, isVersion := splitVersionKey(c.it.Key())
		if !isVersion {
			return fmt.Errorf("%w: version key %x", errCorruptRow, c.it.Key())
		}
		v, err := c.readVersion(prefix, Place{rev, sub}, withoutValue)
		if err != nil {
			return fmt.Errorf("mvcc: history: %w", err)
		}
		if !started || !bytes.Equal(prefix, c.prefix) {
			started, created, until = true, -1, latestRevision
			c.prefix = append(c.prefix[:0], prefix...)
			after = max(from, gaps.floorOf(prefix)) // below it lives are missing
			if key, err = appendUserKey(key[:0], prefix); err != nil {
				return err
			}
		}
		switch {
		case v.tombstone:
			if rev <= after {
				break
			}
			created, until = -1, rev-1 // it has ended itself
			if err := fn(key, rev, -1); err != nil {
				return err
			}
		case v.createRevision != created:
			created, steps = v.createRevision, 0
			if c.pending != nil {
				ended := c.pending.kills(prefix, rev, until)
				if ended != 0 && ended <= after {
					ok = c.it.NextPrefix()
					continue
				}
				if ended != 0 {
					if err := fn(key, ended, -1); err != nil {
						return err
					}
				}
			}
			at := created
			if created <= after {
				at = from
			}
			if err := fn(key, at, +1); err != nil {
				return err
			}
		}
		if !v.tombstone {
			until = created // another life came after it
		}
		switch {
		case rev <= after || !v.tombstone && created <= after:
			ok = c.it.NextPrefix() // older ones do not matter
		case !v.tombstone && rev > created && steps >= maxHistorySteps:
			c.seek = appendVersionSuffix(append(c.seek[:0], c.prefix...), created, math.MaxUint32)
			ok = c.it.SeekGE(c.seek)
		default:
			steps++
			ok = c.it.Next()
		}
	}
	if err := c.it.Error(); err != nil {
		return fmt.Errorf("mvcc: history: %w", err)
	}
	return nil
}
