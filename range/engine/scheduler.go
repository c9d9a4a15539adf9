package engine

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// limitRecheck separates two checks of whether the limit on compactions has risen, while it is reached.
const limitRecheck = 100 * time.Millisecond

// scheduler starts as many LSM compactions as Pebble allows, like Pebble's default scheduler. It
// exists because that one cannot be wrapped: a start needs held, and a cancelled DB.Compact startNext.
type scheduler struct {
	db      pebble.DBForCompaction
	running atomic.Int64
	// held is set while the engine opens. The flush of the replayed WAL would start the compactions
	// that a load has left, and pebble.Open waits for those.
	held atomic.Bool
	// recheck calls fill.
	recheck *time.Timer
	// mu is held during calls of db.Schedule, so it must not be taken under Pebble's locks.
	mu struct {
		sync.Mutex
		registered bool
	}
}

// Register implements pebble.CompactionScheduler. It precedes all compactions.
func (s *scheduler) Register(_ int, db pebble.DBForCompaction) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.db = db
	s.recheck = time.AfterFunc(limitRecheck, s.fill)
	s.mu.registered = true
}

// Unregister implements pebble.CompactionScheduler.
func (s *scheduler) Unregister() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.registered {
		s.mu.registered = false
		s.recheck.Stop()
	}
}

// TrySchedule implements pebble.CompactionScheduler. After a refusal, Pebble waits for fill.
func (s *scheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	if s.reserve() {
		return true, compactionSlot{s}
	}
	s.recheck.Reset(0)
	return false, nil
}

// UpdateGetAllowedWithoutPermission implements pebble.CompactionScheduler. recheck finds the new limit.
func (*scheduler) UpdateGetAllowedWithoutPermission() {}

// reserve takes a slot for a compaction, if one is free.
func (s *scheduler) reserve() bool {
	if s.held.Load() {
		return false
	}
	if s.running.Add(1) <= int64(s.db.GetAllowedWithoutPermission()) {
		return true
	}
	s.running.Add(-1)
	return false
}

// fill starts waiting compactions up to the limit.
func (s *scheduler) fill() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.mu.registered {
		return
	}
	for s.reserve() {
		if !s.startNext() {
			s.running.Add(-1)
			return
		}
	}
	s.recheck.Reset(limitRecheck)
}

// startNext starts a compaction if one is waiting. Pebble 2.1.7 caches its next pick, and panics
// if that is a manual compaction whose caller has cancelled it since. At that point it has dropped
// the pick and changed nothing else, and its unlocks are deferred, so it can pick again.
func (s *scheduler) startNext() (started bool) {
	defer func() {
		r := recover()
		if r == nil {
			return
		}
		err, ok := r.(error)
		if !ok || !strings.Contains(err.Error(), "did not find manual compaction") {
			panic(r)
		}
		started = s.db.Schedule(compactionSlot{s})
	}()
	return s.db.Schedule(compactionSlot{s})
}

// compactionSlot is the pebble.CompactionGrantHandle of a running compaction.
type compactionSlot struct{ scheduler *scheduler }

func (compactionSlot) Started()                                          {}
func (compactionSlot) MeasureCPU(pebble.CompactionGoroutineKind)         {}
func (compactionSlot) CumulativeStats(pebble.CompactionGrantHandleStats) {}

func (c compactionSlot) Done() {
	c.scheduler.running.Add(-1)
	c.scheduler.fill()
}
