// Package counts knows how many keys are live in any span of the keyspace at
// any revision that is not forgotten, exactly, without a walk over the keys.
//
// The keyspace is cut into runs of about a thousand keys. A run has its current
// count and the history of that count, some bytes a creation or deletion; a
// count over a span is the sum over the whole runs in it, and a look at the keys
// themselves (Scanner) for the run at each edge. The batch that changes a count
// also stores it, so a start replays nothing.
//
// The package must never read MVCC data but through the Scanner, and never
// answer a number that is not exact.
package counts

import (
	"bytes"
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
	// MemoryBytes is the memory of the runs, their steps and their history. 0: no limit.
	MemoryBytes int64
	// HistoryBytes is the memory of history that is also stored. Default: what runs and steps leave of MemoryBytes.
	HistoryBytes int64
}

// Host connects an Index to its store. All fields are required.
type Host struct {
	// HasTombstones reports whether a scan of [start, end) steps over many more rows than so many keys explain.
	HasTombstones func(start, end []byte, keys int64) bool
	// OnMismatch is told when the counts of [start, end) differ from the keys. It runs under the index's locks.
	OnMismatch func(start, end []byte, detail string)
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
	// and every creation (+1) and deletion (-1) at a later revision. A key whose own GC
	// threshold is higher shows its state at that threshold instead (GapFloor). The key
	// belongs to the scanner.
	History(start, end []byte, after int64, fn func(key []byte, rev int64, delta int) error) error
	// GapFloor returns the highest GC threshold in a span. Up to it, History may show only the outcome of
	// changes. It may be called under the index's locks.
	GapFloor(start, end []byte) int64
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
// Locks are taken in the order of the fields.
type Index struct {
	runKeys int64
	opts    Options
	engine  *pebble.DB
	host    Host

	stepCharges   stepCharges
	restructureMu sync.Mutex

	mu struct {
		sync.RWMutex
		dir       directory
		forgotten int64
		invalid   invalidSpans
		lastID    uint64 // of a stored run
		// foreignRows says that the engine may have counts that are not those of this index.
		foreignRows bool
		// corruptRows says that Load has skipped rows. lostIDs are the runs that they belonged to.
		corruptRows bool
		lostIDs     []uint64
	}

	splits  splitQueue
	emptied splitQueue   // runs that may be vacant
	resets  atomic.Int64 // written with mu held exclusively
	// listedBytes is the size of the key lists of all runs. It grows only with mu held exclusively.
	listedBytes atomic.Int64
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// maxPendingChanges bounds pendingSplit.recent. When it is full, it starts
// again: by then the older changes are committed.
const maxPendingChanges = 8192

func (x *Index) cutterLocked() cutter { return cutter{runKeys: x.runKeys, forgotten: x.mu.forgotten} }

func (x *Index) cutter() cutter {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.cutterLocked()
}

// withRunOf calls fn with the run that holds key and its end, under the shared lock and that of its page.
// A run has gone if it is not the one that holds its start.
func (x *Index) withRunOf(key []byte, fn func(p *page, r *run, end []byte)) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	at := x.mu.dir.find(key)
	p := x.mu.dir.pages[at.page]
	p.mu.Lock()
	defer p.mu.Unlock()
	fn(p, p.runs[at.run], x.mu.dir.runEnd(at))
}

// withRun is withRunOf for a known run. It does nothing and reports false if that has gone.
func (x *Index) withRun(r *run, fn func(p *page, end []byte)) (ok bool) {
	x.withRunOf(r.start, func(p *page, holder *run, end []byte) {
		if ok = holder == r; ok {
			fn(p, end)
		}
	})
	return ok
}

// Apply takes in the changes of one revision. Revisions grow within a run; a
// revision's changes of one run come in one call. The new counts go into b, the batch
// with the versions. The caller commits the batches of a range in order. With a nil b,
// only Checkpoint stores them. An error is one of Change.Live, and then nothing has changed.
func (x *Index) Apply(b *pebble.Batch, rev int64, changes []Change) error {
	// The spans come first, whose keys may have to be looked at. Where they were in the order
	// makes no difference: see Change.
	if err := x.applySpans(rev, changes); err != nil {
		return err
	}
	for _, c := range changes {
		if c.Live != nil {
			continue
		}
		if c.Delta != 1 && c.Delta != -1 {
			panic(fmt.Sprintf("counts: change of %d at revision %d", c.Delta, rev))
		}
		for !x.applyOne(c, rev) {
			x.startRun(c.Key)
		}
	}
	if b == nil {
		return nil
	}
	return x.stageChanges(b, changes)
}

// applyOne applies a change unless its key needs a new run first. A run that contradicts the change
// is distrusted.
func (x *Index) applyOne(c Change, rev int64) (done bool) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	if x.mu.invalid.has(c.Key) {
		return true
	}
	p, r := x.mu.dir.run(c.Key)
	p.mu.Lock()
	defer p.mu.Unlock()
	if c.Delta > 0 {
		r.vacant = false
	}
	if r.knows(rev) {
		return true
	}
	if c.Delta > 0 && x.startsRun(r, c.Key) {
		return false
	}
	switch {
	case rev < r.asOf:
		x.distrustLocked(p, r, rev, fmt.Sprintf("revision %d follows %d", rev, r.asOf))
	case c.Delta < 0 && r.count <= 0 && !r.distrusted():
		x.distrustLocked(p, r, rev, fmt.Sprintf("revision %d deletes a key that was not counted", rev))
	}
	if rev <= r.doubt {
		return true
	}
	r.apply(c.Key, rev, int64(c.Delta))
	r.steps.apply(c.Key, rev, int64(c.Delta), 4*x.stepKeys())
	r.lists.apply(c.Key, c.Delta)
	p.count += int64(c.Delta)
	p.asOf = max(p.asOf, rev)
	x.maybeQueueSplit(r)
	x.maybeQueueEmptied(r)
	return true
}

// startsRun reports whether r is full, and a new key lies above or below all of its keys.
func (x *Index) startsRun(r *run, key []byte) bool {
	return r.weight >= x.runKeys && !r.distrusted() && r.loaded == 0 && r.maxKey != nil &&
		(bytes.Compare(key, r.maxKey) > 0 || bytes.Compare(key, r.minKey) < 0)
}

// startRun cuts off the empty end of a full run in which key lies. So keys that come in ascending or
// descending order fill runs without a look at the keys.
func (x *Index) startRun(key []byte) {
	x.mu.Lock()
	defer x.mu.Unlock()
	switch _, r := x.mu.dir.run(key); {
	case !x.startsRun(r, key): // somebody was faster
	case bytes.Compare(key, r.maxKey) > 0:
		x.tryCutLocked(append(slices.Clone(r.maxKey), 0))
	default:
		x.tryCutLocked(slices.Clone(r.minKey))
	}
}

// Size returns the number of runs, and of those that wait for Maintain to split them.
func (x *Index) Size() (runs, pendingSplits int) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return len(x.mu.dir.runsOf(0, len(x.mu.dir.pages))), x.splits.len()
}
