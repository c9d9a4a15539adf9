package engine

import (
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// The WAL is short of bandwidth if the writes up to a sync take slowCycle with it. Below
	// minCycleBytes, that only shows the disk's latency.
	slowCycle     = 100 * time.Millisecond
	minCycleBytes = 32 << 10
	// Flushes and LSM compactions then get these parts of the WAL's bytes. Flushes need a little over
	// half, because the WAL has each value twice: in a Raft entry and as a version.
	flushShare, compactionShare = 2.0 / 3, 1.0 / 6
	// maxCredit bounds the bytes that either saves up, or owes.
	maxCredit = 1 << 20
	// sharePause is the time between two looks at the WAL.
	sharePause = 5 * time.Millisecond
)

// walPriority limits the writers of tables while the WAL waits for the disk's bandwidth. At full speed
// they would delay every commit of the node by seconds. It is safe for concurrent use.
type walPriority struct {
	mu sync.Mutex
	// busySince is the start of the WAL's write or sync in progress, or zero. An idle WAL holds nobody
	// back, because its writers may be waiting for a flush.
	busySince     time.Time
	current, last walCycle
	// The credits are the bytes that may be written.
	flushCredit, compactionCredit float64
}

// walCycle is some writes to the WAL, with the sync that ends them.
type walCycle struct {
	took  time.Duration
	bytes int
}

func (c walCycle) slow() bool { return c.took >= slowCycle && c.bytes >= minCycleBytes }

func (w *walPriority) begin(now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.busySince = now
}

func (w *walPriority) wrote(now time.Time, bytes int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.current.took += now.Sub(w.busySince)
	w.current.bytes += bytes
	w.busySince = time.Time{}
	if w.current.slow() || w.last.slow() {
		w.flushCredit = min(w.flushCredit+flushShare*float64(bytes), maxCredit)
		w.compactionCredit = min(w.compactionCredit+compactionShare*float64(bytes), maxCredit)
	}
}

func (w *walPriority) synced(now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.current.took += now.Sub(w.busySince)
	w.last, w.current = w.current, walCycle{}
	w.busySince = time.Time{}
}

// admit reports whether the writer of a table may write some bytes now, and if so counts them.
func (w *walPriority) admit(c vfs.DiskWriteCategory, bytes int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.busySince.IsZero() || !w.current.slow() && !w.last.slow() {
		return true
	}
	credit := &w.compactionCredit
	if c == flushCategory {
		credit = &w.flushCredit
	}
	if *credit <= 0 {
		return false
	}
	*credit = max(*credit-float64(bytes), -maxCredit)
	return true
}

// timedWAL tells a pacer of its writes and syncs. Pebble makes one at a time.
type timedWAL struct {
	vfs.File
	pace *pacer
}

func (f timedWAL) Write(b []byte) (int, error) {
	f.pace.wal.begin(f.pace.now())
	n, err := f.File.Write(b)
	f.pace.wal.wrote(f.pace.now(), n)
	return n, err
}

func (f timedWAL) SyncData() error {
	f.pace.wal.begin(f.pace.now())
	err := f.File.SyncData()
	f.pace.wal.synced(f.pace.now())
	return err
}
