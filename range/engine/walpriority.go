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
	// now returns the zero time for a disk whose time is not real, so that the WAL is never busy.
	now func() time.Time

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

func (w *walPriority) begin() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.busySince = w.now()
}

// write writes to the WAL. Pebble makes one write or sync at a time.
func (w *walPriority) write(wal vfs.File, b []byte) (int, error) {
	w.begin()
	bytes, err := wal.Write(b)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.current.took += w.now().Sub(w.busySince)
	w.current.bytes += bytes
	w.busySince = time.Time{}
	if w.current.slow() || w.last.slow() {
		w.flushCredit = min(w.flushCredit+flushShare*float64(bytes), maxCredit)
		w.compactionCredit = min(w.compactionCredit+compactionShare*float64(bytes), maxCredit)
	}
	return bytes, err
}

// sync syncs the WAL, which ends a cycle.
func (w *walPriority) sync(wal vfs.File) error {
	w.begin()
	err := wal.SyncData()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.current.took += w.now().Sub(w.busySince)
	w.last, w.current = w.current, walCycle{}
	w.busySince = time.Time{}
	return err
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
