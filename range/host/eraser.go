package host

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/snapshot"
)

// Directory has committed descriptors of all ranges. It may be out of date.
type Directory interface {
	ByID(rangeID uint64) *rangepb.RangeDescriptor
	Lookup(key []byte) *rangepb.RangeDescriptor
}

// EraserConfig connects the Eraser to the rest of the node. All fields are required,
// and none may block or call the Eraser.
type EraserConfig struct {
	// Directory returns nil before the first cut.
	Directory func() Directory
	// Confirm asks whether the sequencer that sends the cuts still leads. It calls done once.
	Confirm func(done func(leads bool))
	// HasData asks whether another node has an initialized replica of a range. It calls done once.
	HasData func(nodeID uint64, d *rangepb.RangeDescriptor, done func(bool))
	// Nudge wakes a range on all nodes that have it.
	Nudge func(rangeID uint64)
	// Withdraw has other nodes serve a range until a local replica has caught up.
	Withdraw func(d *rangepb.RangeDescriptor)
	// Erased is called after a replica was erased, on any goroutine.
	Erased func(rangeID uint64, wasCorrupt bool)
	// Leaving reports whether this node is being removed from the cluster.
	Leaving func() bool
	// Busy reports whether many requests are waiting for the CPU of this node.
	Busy func() bool
}

const (
	// eraseRetryTicks is the pause before an erasure that had to wait is tried again.
	eraseRetryTicks = 5
	// eraseWarnAttempts failed attempts are worth a warning.
	eraseWarnAttempts = 20
	// maxPostponements is how often an erasure gives way to the requests of a busy node.
	maxPostponements = 40
	// leavingPauseTicks is how long a leaving node erases nothing after it has lost a replica. Its
	// directory may be deleted as soon as the last one is gone, and an erasure creates files.
	leavingPauseTicks = 100
)

// Eraser erases the local replicas that their ranges have removed. It begins at most one erasure
// per tick, because each flushes a memtable. It keeps nothing on disk: after a restart, the first
// cut shows the same replicas again. Safe for concurrent use.
type Eraser struct {
	h   *Host
	cfg EraserConfig
	// sweeper removes what erased replicas leave in the indexes.
	sweeper sweeper
	// confirmed: the directory is at least as new as the process. confirming: that is being asked.
	confirmed, confirming atomic.Bool
	// unreadableAtStart are the ranges whose rows were corrupt when the process started.
	unreadableAtStart []uint64

	// changed are the ranges to look at. Its lock is taken last.
	changed struct {
		sync.Mutex
		ids map[uint64]struct{}
	}
	mu struct {
		sync.Mutex
		ticks int
		// pausedUntil is the first tick at which an erasure may begin.
		pausedUntil int
		// queue has the ranges whose replica is to go, or may have to.
		queue map[uint64]*erasure
		// running is the range that is being erased, or 0.
		running uint64
		// assumed has the ids of corrupt replicas whose rows do not tell them.
		assumed map[uint64]uint64
	}
}

// erasure is the progress of one range in the queue.
type erasure struct {
	// due is the tick of the next attempt.
	due, attempts int
	postponements int
	retired       bool
	heirs         heirs
	// seeded is an heir that does not need the replica's keys, or 0.
	seeded uint64
}

func newEraser(h *Host) *Eraser {
	e := &Eraser{h: h}
	e.sweeper.h = h
	e.changed.ids = make(map[uint64]struct{})
	e.mu.queue, e.mu.assumed = make(map[uint64]*erasure), make(map[uint64]uint64)
	return e
}

// Connect completes the eraser, before any replica runs.
func (e *Eraser) Connect(cfg EraserConfig) { e.cfg = cfg }

// note has a range looked at again: its replica or its descriptor has changed.
func (e *Eraser) note(id uint64) {
	e.changed.Lock()
	defer e.changed.Unlock()
	e.changed.ids[id] = struct{}{}
}

// Cut takes a cut after the directory has. Reads leave a removed replica at once. A first cut names
// no removed ranges, so every initialized or corrupt replica is reviewed then.
func (e *Eraser) Cut(c *placementpb.Cut) {
	if !c.First && len(c.Descriptors) == 0 && len(c.Removed) == 0 {
		return
	}
	if c.First {
		for id := range e.h.Readers.Spans() { // in any order
			e.note(id)
		}
		damaged, _ := e.h.Damaged.List() // some have no span
		for _, id := range damaged {
			e.note(id)
		}
	}
	for _, d := range c.Descriptors {
		e.note(d.RangeId)
	}
	for _, id := range c.Removed {
		e.note(id)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.reviewLocked()
}

// Tick passes one heartbeat interval.
func (e *Eraser) Tick() {
	e.mu.Lock()
	e.mu.ticks++
	e.reviewLocked()
	e.mu.Unlock()
	e.eraseNext()
	e.sweeper.tick()
	e.h.overtaking.tick()
	e.h.seeds.tick()
}

// giveWay lets a replica that is to be erased go although a successor has no data yet, because that begins with a seed (R21).
func (e *Eraser) giveWay(id, successor uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if x := e.mu.queue[id]; x != nil {
		x.seeded = successor
	}
}

// Idle reports that no replica waits to be erased, and that no sweep of their index rows is due.
func (e *Eraser) Idle() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.changed.Lock()
	defer e.changed.Unlock()
	return len(e.changed.ids)+len(e.mu.queue) == 0 && e.sweeper.idle()
}

// Corrupt returns the corrupt replicas that their ranges still count on.
func (e *Eraser) Corrupt() (refs []*placementpb.ReplicaRef) {
	ids, _ := e.h.Damaged.List()
	if len(ids) == 0 {
		return nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, id := range ids {
		replicaID := e.mu.assumed[id]
		if r := e.h.Readers.Known(id).ReplicaOn(e.h.cfg.NodeID); r != nil {
			replicaID = r.ReplicaId
		}
		if replicaID != 0 && !e.h.Readers.Retired(id) {
			refs = append(refs, &placementpb.ReplicaRef{RangeId: id, ReplicaId: replicaID})
		}
	}
	return refs
}

// reviewLocked queues the changed ranges that need it.
func (e *Eraser) reviewLocked() {
	dir := e.cfg.Directory()
	if dir == nil {
		return
	}
	e.changed.Lock()
	ids := slices.Sorted(maps.Keys(e.changed.ids))
	if len(ids) > 0 {
		e.changed.ids = make(map[uint64]struct{})
	}
	e.changed.Unlock()
	for _, id := range ids {
		if id == e.mu.running {
			e.note(id)
		} else {
			e.updateLocked(dir, id)
		}
	}
}

// updateLocked judges a range, and brings its place in the queue and its readers into line.
func (e *Eraser) updateLocked(dir Directory, id uint64) verdict {
	v := e.judgeLocked(dir, id)
	if !v.erase && !v.undecided {
		delete(e.mu.queue, id)
		return v
	}
	x := e.mu.queue[id]
	if x == nil {
		x = &erasure{}
		e.mu.queue[id] = x
	}
	if v.erase && v.initialized && !x.retired {
		x.retired = true
		if e.cfg.Leaving() {
			e.mu.pausedUntil = e.mu.ticks + leavingPauseTicks
		}
		e.h.Readers.Retire(id)
		e.withdraw(dir, id)
		for _, d := range v.heirs {
			e.cfg.Withdraw(d)
		}
	}
	return v
}

func (e *Eraser) withdraw(dir Directory, id uint64) {
	if d := dir.ByID(id); d != nil {
		e.cfg.Withdraw(d)
	}
}

// eraseNext begins the first erasure that is due, unless one is running.
func (e *Eraser) eraseNext() {
	if id, v := e.pick(); v.spanUnknown {
		e.h.Snapshots.cfg.Background(func() { e.ended(id, true, e.h.dropMergedRows(id)) })
	} else if id != 0 {
		corrupt := e.h.Damaged.Has(id)
		epoch := max(e.h.Readers.Known(id).GetEpoch(), e.cfg.Directory().ByID(id).GetEpoch())
		e.h.Snapshots.RemoveReplica(id, v.firstKept-1, v.start, epoch, func(err error) { e.ended(id, corrupt, err) })
	}
}

// pick returns the first range whose replica can be erased now, or 0.
func (e *Eraser) pick() (uint64, verdict) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.mu.running != 0 || len(e.mu.queue) == 0 || e.mu.ticks < e.mu.pausedUntil {
		return 0, verdict{}
	}
	dir := e.cfg.Directory()
	for _, id := range slices.Sorted(maps.Keys(e.mu.queue)) {
		x := e.mu.queue[id]
		if x.due > e.mu.ticks {
			continue
		}
		x.due = e.mu.ticks + eraseRetryTicks
		v := e.updateLocked(dir, id)
		if x.postponements < maxPostponements && e.shouldWait(dir.ByID(id), v) {
			x.postponements++
			continue
		}
		if x.attempts++; v.awaits != 0 && x.attempts > 1 {
			e.cfg.Nudge(v.awaits)
		}
		v.heirs = slices.DeleteFunc(v.heirs, func(d *rangepb.RangeDescriptor) bool { return d.RangeId == x.seeded })
		if v.erase && x.heirs.ready(e, v.heirs) {
			e.mu.running = id
			return id, v
		}
	}
	return 0, verdict{}
}

// shouldWait reports whether the node is busy, and nothing needs the place or the space of a replica that has
// moved away. Its erasure flushes a memtable, just when the node has not yet felt the relief of the move.
func (e *Eraser) shouldWait(listed *rangepb.RangeDescriptor, v verdict) bool {
	movedAway := v.erase && listed != nil && listed.ReplicaOn(e.h.cfg.NodeID) == nil && len(v.heirs) == 0
	return movedAway && !e.h.Damaged.Has(listed.RangeId) && !e.h.Store.Disk().IsTight() && e.cfg.Busy()
}

// ended takes the result of a removal.
func (e *Eraser) ended(id uint64, wasCorrupt bool, err error) {
	e.mu.Lock()
	e.mu.running = 0
	x := e.mu.queue[id]
	attempts := x.attempts
	if err == nil {
		delete(e.mu.queue, id)
		delete(e.mu.assumed, id)
		e.sweeper.wanted.Store(true)
		if wasCorrupt { // its loss may have been announced after it was retired
			e.withdraw(e.cfg.Directory(), id)
		}
	}
	e.mu.Unlock()
	var held *snapshot.HeldError
	switch {
	case err == nil:
		e.cfg.Erased(id, wasCorrupt)
	case errors.As(err, &held):
		e.cfg.Nudge(held.RangeID)
	case attempts%eraseWarnAttempts == 0:
		e.h.log.Warn("cannot erase a removed replica yet; retrying", zap.Uint64("range", id), zap.Error(err))
	}
}
