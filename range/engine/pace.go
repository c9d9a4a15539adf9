package engine

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/background/pacing"
	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
)

const (
	// paceWork is how long a flush or a merge works before it rests: others wait for a
	// core, or for the disk, no longer than that.
	paceWork = 200 * time.Microsecond
	// lookInterval is the time between two looks at how far the engine is behind.
	lookInterval = 100 * time.Millisecond
	// maxCalmSublevels is how many tables may lie above each other in the first level
	// while merges rest. Pebble merges them from three to six on, and each is one more to
	// look into for who reads.
	maxCalmSublevels = 10
	// maxPacedFiles is the same limit for SSTables that hardly overlap. It is twice the number
	// that starts an LSM compaction.
	maxPacedFiles = 128
	// maxCalmMemTables may be there while flushes rest: one that is written to, and one
	// that is flushed.
	maxCalmMemTables = 2
	// abandonedRetryPause slows down Pebble, which retries at once until it is closed.
	abandonedRetryPause = 5 * time.Millisecond
)

// What Pebble calls the tables that it writes by itself.
const (
	flushCategory vfs.DiskWriteCategory = "pebble-memtable-flush"
	mergeCategory vfs.DiskWriteCategory = "pebble-compaction"
)

// pacer has flushes and merges rest after every few blocks that they write. Without, each
// takes a core and the disk for some tenths of a second, which everybody feels who writes or reads
// meanwhile. They work without a rest when the engine falls behind, when cores are idle, and when somebody waits for them.
type pacer struct {
	// behind says whether flushes, and merges, are behind; nil until the engine is open.
	behind atomic.Pointer[func() (flushes, merges bool)]
	// abandoned refuses new tables and blob files (Engine.Abandon).
	abandoned atomic.Bool
	// waiting counts who waits for flushes and merges.
	waiting atomic.Int32
	// wanted says whether there is another reason to hurry; nil if there is none.
	wanted atomic.Pointer[func() bool]
	now    func() time.Time
	sleep  func(time.Duration)
	wal    walPriority
	budget *workbudget.Budget
	mu     struct {
		sync.Mutex
		looked          time.Time
		flushes, merges bool
	}
}

func newPacer(budget *workbudget.Budget) *pacer {
	return &pacer{now: time.Now, sleep: time.Sleep, budget: budget, wal: walPriority{now: time.Now}}
}

// opened starts pacing the flushes and LSM compactions of db, except while they are behind. Memtables count
// by their size, because the first ones after a start are small.
func (p *pacer) opened(db *pebble.DB, memTableBytes int64) {
	behind := func() (flushes, merges bool) {
		m := db.Metrics()
		return int64(m.MemTable.Size) > maxCalmMemTables*memTableBytes, m.Levels[0].TablesCount > maxPacedFiles || level0Backlog(db, m) > maxCalmSublevels
	}
	p.behind.Store(&behind)
}

// hurry has nothing rest until done is called.
func (p *pacer) hurry() (done func()) {
	p.waiting.Add(1)
	return func() { p.waiting.Add(-1) }
}

// isWanted says whether there is another reason to hurry.
func (p *pacer) isWanted() bool {
	wanted := p.wanted.Load()
	return wanted != nil && (*wanted)()
}

// awaitShare returns when the WAL leaves room for some bytes of a table, or the table cannot wait.
func (p *pacer) awaitShare(c vfs.DiskWriteCategory, bytes int) (waited bool) {
	for !p.wal.admit(c, bytes) && p.mayRest(c) {
		p.sleep(sharePause)
		waited = true
	}
	return waited
}

// mayRest reports whether the tables of a category can take their time.
func (p *pacer) mayRest(c vfs.DiskWriteCategory) bool {
	behind := p.behind.Load()
	if behind == nil || p.waiting.Load() > 0 || p.isWanted() {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if now := p.now(); now.Sub(p.mu.looked) >= lookInterval {
		p.mu.flushes, p.mu.merges = (*behind)()
		p.mu.looked = now
	}
	if c == flushCategory {
		return !p.mu.flushes
	}
	return !p.mu.merges
}

// restIfShort rests as the budget says. With spare CPU that is no time, and it only lets other goroutines pass.
func (p *pacer) restIfShort(worked time.Duration) {
	p.sleep(p.budget.ChargeAwaited(worked))
	runtime.Gosched()
}

// pacedFS is a file system with a pace for the tables of flushes and merges.
type pacedFS struct {
	vfs.FS
	*pacer
}

// Create creates a file, and buffers and paces the writes to it if a flush, an LSM compaction or a blob rewrite makes them.
func (p pacedFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	isOutput := roleOf(p.PathBase(name), c) == outputFile
	if isOutput && p.abandoned.Load() {
		time.Sleep(abandonedRetryPause)
		return nil, pebble.ErrCancelledCompaction
	}
	f, err := p.FS.Create(name, c)
	if err != nil || !isOutput {
		return f, err
	}
	return &pacedFile{File: bufferTable(f), pace: p.pacer, category: c, work: pacing.NewPacer(paceWork, p.now, func(worked time.Duration) {
		if p.mayRest(c) {
			p.sleep(p.budget.ChargeEngine(worked))
		}
	})}, nil
}

// pacedFile is a table that is written. The engine prepares one block while another is
// written, and then waits: so whoever writes rests for both.
type pacedFile struct {
	vfs.File
	work     *pacing.Pacer
	pace     *pacer
	category vfs.DiskWriteCategory
}

// Write appends when the disk has room for it, and rests if it is time to.
func (f *pacedFile) Write(b []byte) (int, error) {
	if f.pace.awaitShare(f.category, len(b)) {
		f.work.Begin()
	}
	n, err := f.File.Write(b)
	f.work.Rest()
	return n, err
}

// Breaks returns the pacing of a long scan or write, which begins now and rests while CPU is short.
func (e *Engine) Breaks() *pacing.Pacer {
	return pacing.NewPacer(paceWork, e.pace.now, e.pace.restIfShort)
}
