package mvcc

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc/counts"
)

const (
	// maintainEvery is the number of effects from one look for runs to be split to the next, and
	// maintainRuns the number of runs that one looks at: about a millisecond each. A call of Apply
	// counts as at least minCallEffects. So splits keep up with transactions of any size.
	maintainEvery  = 512
	minCallEffects = 16
	maintainRuns   = 4
)

// liveCounts is the count index with its looks at the keys. The index is ahead of the engine by
// what is staged and not committed.
type liveCounts struct {
	index  *counts.Index
	reader *reader

	maintaining sync.Mutex
	effects     atomic.Int64 // applied since the last look, while runs wait for a split
}

// load reads the count index. It counts a bounded number of keys for corrupt rows, and all keys if there are no rows.
func (c *liveCounts) load(opts counts.Options, onMismatch func(Mismatch)) error {
	host := counts.Host{HasTombstones: c.hasTombstones, OnMismatch: func(start, end []byte, detail string) {
		onMismatch(Mismatch{Kind: MismatchCounts, Start: start, End: end, Detail: detail})
	}}
	x, err := counts.Load(c.reader.db, c.reader.forgotten.Load(), host, opts)
	if pebble.IsCorruptionError(err) {
		host.OnMismatch(nil, nil, err.Error())
	} else if err != nil {
		return err
	}
	c.index = x
	return x.Recover(c.keys())
}

// keys lets the index look at the keys.
func (c *liveCounts) keys() keyScanner { return keyScanner{c.reader} }

// tend splits runs that grew too large. It is called before Apply stages so many effects: so mostly the
// batches before are committed.
func (c *liveCounts) tend(effects int) {
	if c.index.NeedsMaintenance() && c.effects.Add(int64(max(effects, minCallEffects))) >= maintainEvery && c.maintaining.TryLock() {
		defer c.maintaining.Unlock()
		// An error says that the keys of a run, which may belong to any range, cannot be
		// read: for damage, or for a shortage, as of file descriptors. It must not stop
		// what is applied now. The run stays whole, which is slower and as exact, until
		// a later look; whoever needs its keys meets the error.
		_ = c.index.Maintain(c.keys(), int(c.effects.Swap(0))*maintainRuns/maintainEvery)
	}
}

// count returns the number of keys in [start, end) that are live at rev. It looks at keys through the scanner.
func (c *liveCounts) count(keys counts.Scanner, start, end []byte, rev int64) (int64, error) {
	hidden := func() bool { return !emptyInterval(start, end) && c.reader.gaps.Hides(rev, start, end) }
	if hidden() {
		return 0, ErrCompacted
	}
	n, err := c.index.Count(start, end, rev, keys)
	if errors.Is(err, counts.ErrForgotten) || hidden() { // the history may have been folded meanwhile
		return 0, ErrCompacted
	}
	return n, err
}

// keyScanner looks at keys for the count index.
type keyScanner struct{ r *reader }

// CountAt implements counts.Scanner.
func (k keyScanner) CountAt(start, end []byte, rev, every int64, mark func(key []byte)) (n int64, err error) {
	err = k.r.withSpanAt(rev, start, end, func(c *cursor) error { return c.count(&n, rev, every, mark) })
	return n, err
}

// count does what counts.Scanner.CountAt says within the iterator's bounds, and counts in n.
func (c *cursor) count(n *int64, rev, every int64, mark func(key []byte)) error {
	var key []byte
	return c.scan(rev, ScanOptions{}, livenessOnly, func(r row) (_ bool, err error) {
		if every != 0 && *n != 0 && *n%every == 0 {
			if key, err = appendUserKey(key[:0], r.prefix); err != nil {
				return false, err
			}
			mark(key)
		}
		*n++
		return true, nil
	})
}

// History implements counts.Scanner. It does not ask whether the revision after is
// readable: the index folds what was forgotten meanwhile, and needs only its sums.
func (k keyScanner) History(start, end []byte, after int64, fn func(key []byte, rev int64, delta int) error) error {
	return k.r.withSpan(start, end, func(c *cursor) error { return c.history(after, k.r.lastImport.revision.Load(), &k.r.gaps, fn) })
}

// GapFloor returns the highest GC threshold in [start, end). The count index compares a run with its
// keys only above it.
func (k keyScanner) GapFloor(start, end []byte) int64 {
	floor := k.r.gaps.byKey().Highest(start, end) // first, as a gap ends after forgotten has passed it
	return max(floor, k.r.forgotten.Load())
}

// maxHistorySteps is the number of versions of a key that a history steps over
// before it jumps to the revision in which the key was created.
const maxHistorySteps = 3

// history visits the creations and deletions of every key within the iterator's
// bounds that came after a revision, the newest first, and then, if the key was
// live at that revision, a creation at it. Versions that only changed a key are
// jumped over: what it costs depends on keys, creations and deletions. A key that may have been
// imported after that revision has its source's create revision, so its versions are read.
//
// In a gap, the state at its floor stands for that at from. A creation dated at the floor would
// make the index ignore changes below it that the replica has yet to apply.
func (c *cursor) history(from, lastImport int64, gaps *gaps, fn func(key []byte, rev int64, delta int) error) error {
	var key []byte
	started := false
	after := from
	created := int64(-1) // create revision of the life of the key that is told already
	until := int64(0)    // what is older ended at or before it
	steps := 0
	var r row
	for ok := c.it.First(); c.onVersion(ok, &r); {
		prefix, rev, v := r.prefix, r.modRevision, &r.version
		err := c.readVersion(&r, withoutValue)
		if err != nil {
			return fmt.Errorf("mvcc: history: %w", err)
		}
		if !started || !bytes.Equal(prefix, c.prefix) {
			started, created, until = true, -1, latestRevision
			c.prefix = append(c.prefix[:0], prefix...)
			if key, err = appendUserKey(key[:0], prefix); err != nil {
				return err
			}
			after = max(from, gaps.byKey().At(key)) // below it lives are missing
		}
		stepped := false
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
			if ended := c.pending.kills(prefix, rev, until); ended > max(after, 0) {
				if err := fn(key, ended, -1); err != nil {
					return err
				}
			} else if ended != 0 {
				ok = c.it.NextPrefix()
				continue
			}
			if after < lastImport && created <= lastImport {
				if created, err = c.stepToCreation(r, after); err != nil {
					return fmt.Errorf("mvcc: history: %w", err)
				}
				stepped = true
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
		case stepped:
			ok = c.it.Next()
		case !v.tombstone && rev > created && steps >= maxHistorySteps:
			c.seek = appendVersionSuffix(append(c.seek[:0], c.prefix...), created, math.MaxUint32)
			ok = c.it.SeekGE(c.seek)
		default:
			steps++
			ok = c.it.Next()
		}
	}
	return c.scanError()
}
