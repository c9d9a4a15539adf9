package counts

import (
	"sync"
	"unsafe"
)

// Options.MemoryBytes is divided here. Runs cannot be evicted, so they are charged first. Steps have
// a fixed share, and sealed history gets what is left.
const (
	// stepsDivisor gives the share of steps.
	stepsDivisor = 8
	// entryBytes is the usual memory of a history entry in a large store, with its part of the marks and of unused capacity.
	entryBytes = 4
	// roundingBytes is what the allocator adds to a small object, on average.
	roundingBytes = 8
)

// fixedBytes estimates the memory of runs without their caches and sealed history. The two bounds of a
// run's keys are about as long as its start.
func fixedBytes(runs []*run) (n int64) {
	for _, r := range runs {
		n += int64(unsafe.Sizeof(*r)+unsafe.Sizeof(r)) + tailEntries*entryBytes
		n += 3 * int64(len(r.start)+roundingBytes)
	}
	return n
}

// fitsLocked reports whether a history with so many entries is within a run's share of memory.
func (x *Index) fitsLocked(entries int) bool {
	limit := x.opts.HistoryBytes
	if limit == 0 {
		if x.opts.MemoryBytes == 0 {
			return true
		}
		limit = x.opts.MemoryBytes - x.opts.MemoryBytes/stepsDivisor - x.mu.dir.fixedBytes
	}
	runs := len(x.mu.dir.pages) * x.mu.dir.pageRuns
	return int64(entries)*entryBytes <= limit/int64(runs)
}

// stepCharges are the additions of steps, oldest first. Steps that are dropped early stay charged, so
// bytes is an upper bound. The lock is taken before those of the index.
type stepCharges struct {
	sync.Mutex
	queue []stepCharge
	bytes int64
}

type stepCharge struct {
	runStart []byte
	bytes    int64
}

// chargeSteps accounts for steps that r has learned, and drops the oldest steps beyond their share.
func (x *Index) chargeSteps(r *run, learned steps) {
	if x.opts.MemoryBytes == 0 {
		return
	}
	const stepBytes = int64(unsafe.Sizeof(step{}))
	charge := stepCharge{runStart: r.start}
	charge.bytes = int64(unsafe.Sizeof(charge)) + 2*stepBytes // an unknown step may come at each end
	for _, t := range learned {
		charge.bytes += stepBytes + int64(len(t.start)) + roundingBytes
	}
	c := &x.stepCharges
	c.Lock()
	defer c.Unlock()
	c.queue = append(c.queue, charge)
	c.bytes += charge.bytes
	for c.bytes > x.opts.MemoryBytes/stepsDivisor {
		x.withRunOf(c.queue[0].runStart, func(_ *page, r *run, _ []byte) { r.steps = nil })
		c.bytes -= c.queue[0].bytes
		c.queue = c.queue[1:]
	}
}
