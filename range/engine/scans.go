package engine

import "sync"

// scanGrowthBytes is how much the block cache may grow during scans.
const scanGrowthBytes = 48 << 20

// scans are the running reads of the whole store. Pebble has no iterator that bypasses the block
// cache, so each would fill it with blocks that nobody reads again.
type scans struct {
	mu      sync.Mutex
	running int
	// blockLimit is the size that the cached blocks may reach while a scan runs.
	blockLimit int64
}

// BeginScan makes Tend keep the block cache near its present size until end is called.
func (e *Engine) BeginScan() (end func()) {
	add := func(n int) {
		e.scans.mu.Lock()
		defer e.scans.mu.Unlock()
		if e.scans.running == 0 {
			e.scans.blockLimit = e.cache.Size() + scanGrowthBytes
		}
		e.scans.running += n
		e.logs.changed.Notify()
	}
	add(1)
	return sync.OnceFunc(func() { add(-1) })
}

// withheld returns the part of the given space for blocks that must stay empty.
func (s *scans) withheld(space int64) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running == 0 {
		return 0
	}
	return max(space-s.blockLimit, 0)
}
