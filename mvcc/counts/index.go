// Package counts knows how many keys are live in any span of the keyspace at
// any revision that is not forgotten, exactly, without a walk over the keys.
//
// The keyspace is cut into runs of about a thousand keys. A run has its current
// count and the history of that count, some bytes a creation or deletion; a
// count over a span is the sum over the whole runs in it, and a look at the keys
// themselves (Scanner) for the run at each edge. Runs are written to the engine
// now and then (Checkpoint), not with each change: what came after is told
// again from the events when the engine is opened (Load).
//
// The package must never read MVCC data but through the Scanner, and never
// answer a number that is not exact.
package counts

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// ErrForgotten is returned by Count for a revision below the forgotten one.
var ErrForgotten = errors.New("counts: revision is forgotten")

// DefaultRunKeys is about what a list of one page reads anyway, so that the
// partial runs at the edges of a count cost as much as the page.
const DefaultRunKeys = 1024

// Options of an Index. The zero value means the defaults.
type Options struct {
	// RunKeys is the number of keys, dead but not forgotten ones included,
	// above which a run wants to be split. Smaller runs make the edges of a
	// count cheaper and cost memory. Default DefaultRunKeys.
	RunKeys int
	// StepKeys is the number of keys in a step. Default RunKeys/32.
	StepKeys int
	// PageRuns bounds the runs of a page, and is at least 2. Default 128.
	PageRuns int
	// ListRoomBytes is how many bytes of keys may be created or deleted before their key list is
	// dropped. Default 4 KiB.
	ListRoomBytes int
}

// Scanner looks at the keys themselves. It sees at least everything that was
// committed to the engine when it is called.
type Scanner interface {
	// CountAt counts the keys of [start, end) that are live at rev. If every is not 0 it
	// tells mark of one key in so many: of the first after every, after 2*every, and so
	// on. The key belongs to the scanner.
	CountAt(start, end []byte, rev, every int64, mark func(key []byte)) (int64, error)
	// History visits the keys of [start, end) in ascending order and tells of
	// each, in any order: (key, after, +1) if it was live at the revision after,
	// and every creation (+1) and deletion (-1) at a later revision. The key
	// belongs to the scanner.
	History(start, end []byte, after int64, fn func(key []byte, rev int64, delta int) error) error
}

// Change is a key that came to life (+1) or died (-1), or the death of all keys of
// a span.
type Change struct {
	Key   []byte
	Delta int
	// Live is set for a span [Key, End), End nil for the end of the keyspace, all of
	// whose keys die: it counts those of a part that were live before the revision,
	// and no other change of the revision before this one is in the span. Delta is 0.
	Live func(start, end []byte) (int64, error)
	End  []byte
}

// Index holds the counts of one engine. Its methods may be called concurrently,
// with one exception: the changes of one run, so of one range, come in the
// order of their revisions, from one caller at a time.
//
// Locks are taken in the order of the fields. Whatever changes runs does so
// under checkpointMu, Apply for all changes of a revision together, so that a
// checkpoint has all of a revision in a run or nothing.
type Index struct {
	runKeys int64
	opts    Options
	report  func(Mismatch) // may be nil

	checkpointMu sync.RWMutex
	// guarded by checkpointMu, written with it held exclusively
	checkpoint struct {
		seq   uint64 // number of the current interval between two checkpoints, from 1
		floor int64  // every change that the stored rows lack is at or above it
		// distrusted are the spans that the last checkpoint has marked as invalid for that reason.
		distrusted []span
	}

	mu struct {
		sync.RWMutex
		dir       directory
		forgotten int64
		invalid   invalidSpans
		// unmade are the boundaries that were noted when the index was loaded.
		unmade [][]byte
	}

	notes  notes
	splits splitQueue
	maxRev atomic.Int64 // newest revision with a change
	resets atomic.Int64 // written with mu held exclusively
	// listedBytes is the size of the key lists of all runs. It grows only with mu held exclusively.
	listedBytes atomic.Int64
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// maxPendingChanges bounds pendingSplit.recent. When it is full, it starts
// again: by then the older changes are committed.
const maxPendingChanges = 8192

// New returns the index of an empty keyspace.
func New(opts Options) *Index {
	x := &Index{runKeys: int64(opts.RunKeys), opts: opts}
	if x.runKeys <= 0 {
		x.runKeys = DefaultRunKeys
	}
	x.checkpoint.seq = 1
	x.mu.dir = newDirectory([]*run{newRun(nil, x.runKeys)}, max(cmp.Or(opts.PageRuns, maxPageRuns), 2))
	return x
}

func (x *Index) cutterLocked() cutter { return cutter{runKeys: x.runKeys, forgotten: x.mu.forgotten} }

// Apply takes in the changes of one revision. Revisions grow within a run; a
// revision's changes of one run come in one call. What the index must remember
// of it goes into b, the batch with the events, which the caller commits; in a
// replay at the start, from events that are in the engine, b is nil. An error is one of
// Change.Live, and then nothing has changed.
func (x *Index) Apply(b *pebble.Batch, rev int64, changes []Change) error {
	if len(changes) == 0 {
		return nil
	}
	x.checkpointMu.RLock()
	defer x.checkpointMu.RUnlock()
	// The spans come first, whose keys may have to be looked at. Where they were in the order
	// makes no difference: see Change.
	if err := x.applySpans(b, rev, changes); err != nil {
		return err
	}
	for {
		old := x.maxRev.Load()
		if rev <= old || x.maxRev.CompareAndSwap(old, rev) {
			break
		}
	}
	for _, c := range changes {
		if c.Live != nil {
			continue
		}
		if c.Delta != 1 && c.Delta != -1 {
			panic(fmt.Sprintf("counts: change of %d at revision %d", c.Delta, rev))
		}
		for {
			done, lateRuns := x.applyOne(c, rev, b == nil)
			if !done {
				x.startRun(c.Key)
				continue
			}
			if err := x.notes.addLate(b, rev, lateRuns); err != nil {
				return err
			}
			break
		}
	}
	return nil
}

// applyOne applies a change unless a new run should begin with its key first. If the
// change is the run's first late one, it returns the stored runs that need a note. A run that
// contradicts the change is distrusted.
func (x *Index) applyOne(c Change, rev int64, replay bool) (done bool, lateRuns [][]byte) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	if x.mu.invalid.has(c.Key) {
		return true, nil
	}
	p, r := x.mu.dir.run(c.Key)
	p.mu.Lock()
	defer p.mu.Unlock()
	late := rev < x.checkpoint.floor
	if r.knows(rev, late, replay) {
		return true, nil
	}
	if c.Delta > 0 && x.startsRun(r, c.Key) {
		return false, nil
	}
	if late && !replay && r.lateSeq != x.checkpoint.seq {
		r.lateSeq = x.checkpoint.seq
		lateRuns = x.mu.dir.storedStarts(r)
	}
	switch {
	case rev < r.asOf:
		x.distrustLocked(p, r, rev, fmt.Sprintf("revision %d follows %d", rev, r.asOf))
	case c.Delta < 0 && r.count <= 0 && !r.distrusted():
		x.distrustLocked(p, r, rev, fmt.Sprintf("revision %d deletes a key that was not counted", rev))
	}
	if rev <= r.doubt {
		return true, lateRuns
	}
	r.apply(c.Key, rev, int64(c.Delta))
	r.steps.apply(c.Key, rev, int64(c.Delta), 4*x.stepKeys())
	r.lists.apply(c.Key, c.Delta)
	r.below = !replay && rev <= x.mu.forgotten
	p.count += int64(c.Delta)
	p.asOf = max(p.asOf, rev)
	p.dirty = true
	if r.weight >= r.splitAt && r.split == nil && !r.distrusted() {
		r.split = &pendingSplit{after: rev, anchor: keySum(c.Key)}
		x.splits.push(r)
	}
	return true, lateRuns
}

// startsRun reports whether a new key of r begins a run of its own. Even with a wrong maxKey, no two
// runs may have the same start.
func (x *Index) startsRun(r *run, key []byte) bool {
	return !r.distrusted() && r.weight >= x.runKeys && bytes.Compare(key, r.maxKey) > 0 && !bytes.Equal(key, r.start)
}

// startRun lets a run begin at key, if the run that holds it is full and has no
// key at or above it: so keys that come in ascending order fill runs and need no
// look at the keys to cut them.
func (x *Index) startRun(key []byte) {
	x.mu.Lock()
	defer x.mu.Unlock()
	pi := x.mu.dir.page(key)
	p := x.mu.dir.pages[pi]
	i := p.find(key)
	r := p.runs[i]
	if !x.startsRun(r, key) {
		return // somebody was faster
	}
	n := newRun(slices.Clone(key), x.runKeys)
	n.inherit(r)
	// A split of r may be pending because it had become too heavy before;
	// what is recorded for it stays true, as no change of r is at or above key.
	if i++; i == len(p.runs) && pi+1 < len(x.mu.dir.pages) {
		pi, i = pi+1, 0
		p = x.mu.dir.pages[pi]
	}
	if i < len(p.runs) {
		if next := p.runs[i]; !next.boundary && !next.distrusted() && next.weight < x.runKeys {
			// Keys that come in descending order: the next run grows downwards.
			n.takeOver(next)
			x.mu.dir.replace(pi, i, i+1, n)
			return
		}
	}
	x.mu.dir.replace(pi, i, i, n)
}

// Forget folds the history at or below rev: counts below it are refused from
// now on. It is called before the versions and events go that only revisions
// below rev need. A revision below the forgotten one changes nothing.
func (x *Index) Forget(rev int64) {
	x.mu.Lock()
	if rev <= x.mu.forgotten {
		x.mu.Unlock()
		return
	}
	x.mu.forgotten = rev
	x.mu.Unlock()
	// Page by page, so that nobody waits for the whole.
	for next := []byte{}; next != nil; {
		next = x.foldPage(next)
	}
	x.merge()
}

// foldPage folds the page that holds key and returns the start of the next.
func (x *Index) foldPage(key []byte) (next []byte) {
	x.checkpointMu.RLock()
	defer x.checkpointMu.RUnlock()
	x.mu.RLock()
	defer x.mu.RUnlock()
	pi := x.mu.dir.page(key)
	p := x.mu.dir.pages[pi]
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.runs {
		p.fold(r, x.cutterLocked())
		r.lists.dropAll() // the history that made them worthwhile is about to go
	}
	return x.mu.dir.pageEnd(pi)
}

// Forgotten returns the revision up to which history is folded.
func (x *Index) Forgotten() int64 {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.mu.forgotten
}

// Runs returns the number of runs.
func (x *Index) Runs() int {
	x.mu.RLock()
	defer x.mu.RUnlock()
	n := 0
	for _, p := range x.mu.dir.pages {
		n += len(p.runs)
	}
	return n
}

// Stats describes the size of an Index.
type Stats struct {
	Runs     int
	Pages    int
	LiveKeys int64
	// HistoryBytes is the memory of the packed histories, PendingSplits the
	// number of runs that wait for Maintain.
	HistoryBytes  int64
	PendingSplits int
}

// Stats walks over all runs.
func (x *Index) Stats() Stats {
	x.mu.RLock()
	defer x.mu.RUnlock()
	s := Stats{Pages: len(x.mu.dir.pages), PendingSplits: x.splits.len()}
	for _, p := range x.mu.dir.pages {
		p.mu.Lock()
		s.Runs += len(p.runs)
		s.LiveKeys += p.count
		for _, r := range p.runs {
			s.HistoryBytes += int64(cap(r.hist.packed)) + int64(cap(r.hist.marks))*int64(binary.Size(struct{ A, B, C int64 }{}))
		}
		p.mu.Unlock()
	}
	return s
}
