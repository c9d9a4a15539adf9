package store

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/shortage"
)

// shard is a worker's part of the store. Two sets of fields: those under mu are
// shared with everybody who posts, the others are the worker's.
//
// A slot exists while its group has a member, an item or a failure. So a group
// that nobody touches costs nothing here, not even a slot.
type shard struct {
	store *Store
	index int
	wake  chan struct{} // capacity 1

	mu struct {
		sync.Mutex
		slots map[uint64]*slot
		// ready holds slots to be flushed, in order, each once.
		ready    []*slot
		ticks    int // ticks to be delivered
		synced   int // batches at the front of syncing whose sync has ended
		syncErr  error
		refusing error // what post answers; nil while the shard works
	}

	heartbeats heartbeats
	// expected is set from a tick or an item until the round that takes it has sent its messages.
	expected atomic.Bool
	// parked is set while the worker waits for work.
	parked atomic.Bool
	// roundWork sums this round's calls of Progress. They keep heartbeats going up to the tick workingUntil.
	roundWork    int64
	workingUntil atomic.Int64

	// workload is the sum of the slots' workloads, and phase the last one that balance has seen.
	workload atomic.Int64
	phase    int64

	// loaded holds the slots with a member, by id, so that ticks come in an
	// order that does not depend on a map.
	loaded []*slot
	// syncing holds the batches whose sync is in flight, oldest first.
	syncing []*pendingSync
	// due holds OnDurable callbacks that wait for nothing any more.
	due []slotFunc
	// gated holds slots to flush when a sync ends.
	gated []*slot
	// ahead is how many syncs are left of those that were in flight when slots began to wait.
	// The round after the last has overdue set: all may append, however many syncs followed.
	ahead   int
	overdue bool
	// touched holds slots flushed in this round.
	touched []*slot
	closed  bool

	round    Round
	taken    []*slot // of one pass; kept for its array
	items    []any   // likewise
	toSync   chan *pendingSync
	counters struct {
		rounds, commits, syncs, batchBytes, loads, unloads atomic.Uint64
		loaded, syncing                                    atomic.Int64
		busy                                               atomic.Int64 // nanoseconds in rounds
	}
}

// slot is a group's place on its shard.
type slot struct {
	id uint64

	// Under shard.mu.
	inbox  []any
	queued bool // in the ready list

	// The worker's.
	member   Member
	inFlight int   // OnDurable callbacks outstanding
	gated    bool  // in shard.gated
	touched  bool  // in shard.touched
	again    bool  // Round.Again
	unload   bool  // Round.Unload
	failure  error // Round.Fail; sticky
	doze     int   // Round.Doze
	owed     int   // ticks that are not delivered

	// The worker's, for balancing.
	work     int64      // in this period, in bytes
	workload int64      // the moving average of work
	arriving bool       // handed over, and not yet in shard.loaded
	carried  []slotFunc // the OnDurable callbacks that came along
}

// pendingSync is a batch whose sync is in flight.
type pendingSync struct {
	batch   *pebble.Batch
	began   time.Time // of its write
	durable []slotFunc
	// onDisk: a sync covers the batch, and SyncNext was not called for it yet.
	// Only under ManualSync.
	onDisk bool
}

func newShard(s *Store, index int) *shard {
	sh := &shard{store: s, index: index, wake: make(chan struct{}, 1)}
	sh.mu.slots = make(map[uint64]*slot)
	sh.round.shard = sh
	return sh
}

// post queues an item, or returns why it is refused. It follows a group that has just moved.
func (s *shard) post(id uint64, ev any) error {
	s.mu.Lock()
	if owner := s.store.shardOf(id); owner != s {
		s.mu.Unlock()
		return owner.post(id, ev)
	}
	if err := s.mu.refusing; err != nil {
		s.mu.Unlock()
		return err
	}
	sl := s.mu.slots[id]
	if sl == nil {
		sl = &slot{id: id}
		s.mu.slots[id] = sl
	}
	if ev != nil {
		sl.inbox = append(sl.inbox, ev)
	}
	s.queueLocked(sl)
	s.expected.Store(true)
	s.mu.Unlock()
	background.Wake(s.wake)
	return nil
}

func (s *shard) queueLocked(sl *slot) {
	if !sl.queued {
		sl.queued = true
		s.mu.ready = append(s.mu.ready, sl)
	}
}

func (s *shard) queue(sl *slot) {
	s.mu.Lock()
	s.queueLocked(sl)
	s.mu.Unlock()
}

// takeReady moves the ready slots to s.taken, which the last pass has cleared.
func (s *shard) takeReady() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.taken, s.mu.ready = s.mu.ready, s.taken[:0]
	for _, sl := range s.taken {
		sl.queued = false
	}
}

// putBack returns slots that had no turn to the front of the ready list.
func (s *shard) putBack(rest []*slot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	later := s.mu.ready
	s.mu.ready = nil
	for _, sl := range rest {
		s.queueLocked(sl) // One for which something came meanwhile stays where it is.
	}
	s.mu.ready = append(s.mu.ready, later...)
}

// visit gives a slot its turn: loads its member, hands it its items, flushes.
func (s *shard) visit(sl *slot) {
	s.mu.Lock()
	n := min(len(sl.inbox), s.store.cfg.MaxItems)
	s.items = append(s.items[:0], sl.inbox[:n]...)
	switch {
	case n == len(sl.inbox) && cap(sl.inbox) <= 2*s.store.cfg.MaxItems:
		clear(sl.inbox)
		sl.inbox = sl.inbox[:0]
	case n == len(sl.inbox):
		sl.inbox = nil // a burst's array is not kept
	default:
		sl.inbox = slices.Delete(sl.inbox, 0, n)
		s.queueLocked(sl) // at the back: others have their turn first
	}
	s.mu.Unlock()
	if !sl.touched {
		sl.touched = true
		s.touched = append(s.touched, sl)
	}
	if sl.arriving {
		s.adopt(sl)
	}
	s.takeRevivals(sl)
	if err := s.load(sl); err != nil {
		for _, ev := range s.items {
			Refuse(ev, err)
		}
		clear(s.items)
		return
	}
	items := s.items
	before := s.workInRound()
	sl.catchUp()
	for _, ev := range items {
		sl.member.Handle(ev)
	}
	clear(items)
	s.round.slot = sl
	sl.unload = false
	sl.member.Flush(&s.round)
	s.round.slot = nil
	sl.work += s.workInRound() - before + int64(len(items))*itemBytes
}

// catchUp ends a doze, and delivers the ticks that the member is owed. It reports whether it wanted any.
func (sl *slot) catchUp() (ticked bool) {
	for ; sl.owed > 0 && sl.member.WantsTicks(); sl.owed-- {
		sl.member.Tick()
		ticked = true
	}
	sl.doze, sl.owed = 0, 0
	return ticked
}

// workInRound returns the bytes that members have staged or reported as progress.
func (s *shard) workInRound() int64 { return int64(s.round.Batch.Len()) + s.roundWork }

func (s *shard) load(sl *slot) error {
	if sl.failure != nil {
		// What wants it is loaded again once none of its batches is under way, whose rows
		// would be taken for durable.
		if !errors.Is(sl.failure, ErrReloaded) || sl.member != nil || sl.inFlight > 0 {
			return sl.failure
		}
		sl.failure = nil
	}
	if sl.member != nil {
		return nil
	}
	m, err := s.store.cfg.Loader(sl.id)
	if err != nil {
		err = fmt.Errorf("load group %d: %w", sl.id, err)
		if shortage.Is(err) {
			return err // another attempt may find it good
		}
		if errors.Is(err, ErrNotServed) {
			s.store.cfg.Logger.Error("failed to load Raft group", zap.Uint64("group", sl.id), zap.Error(err))
			sl.failure = err
		}
		return err
	}
	sl.member = m
	s.addLoaded(sl)
	s.counters.loads.Add(1)
	return nil
}

func (s *shard) addLoaded(sl *slot) {
	at, _ := slices.BinarySearchFunc(s.loaded, sl.id, bySlotID)
	s.loaded = slices.Insert(s.loaded, at, sl)
	s.counters.loaded.Add(1)
}

func bySlotID(sl *slot, id uint64) int { return cmp.Compare(sl.id, id) }

// close drops a slot's member.
func (s *shard) close(sl *slot, err error) {
	m := sl.member
	sl.member, sl.doze, sl.owed = nil, 0, 0
	at, found := slices.BinarySearchFunc(s.loaded, sl.id, bySlotID)
	if !found {
		panic(fmt.Sprintf("store: group %d has a member and is not loaded", sl.id))
	}
	s.loaded = slices.Delete(s.loaded, at, at+1)
	s.counters.unloads.Add(1)
	s.counters.loaded.Add(-1)
	m.Close(err)
}

// settle ends a round for the slots it touched: failures and unloads.
func (s *shard) settle() {
	for _, sl := range s.touched {
		sl.touched = false
		switch {
		case sl.failure != nil && sl.member != nil:
			if !errors.Is(sl.failure, ErrReloaded) {
				s.store.cfg.Logger.Error("Raft group failed", zap.Uint64("group", sl.id), zap.Error(sl.failure))
			}
			s.close(sl, sl.failure)
			if errors.Is(sl.failure, ErrReloaded) {
				s.queue(sl) // nothing may come for it, and it is needed
			}
		case sl.again:
			sl.again = false
			s.queue(sl)
		default:
			s.maybeUnload(sl)
		}
	}
	clear(s.touched)
	s.touched = s.touched[:0]
}

// maybeUnload drops a member that wants it and a slot that has nothing. A
// member with callbacks outstanding stays: one that was loaded anew would take
// for durable what is not yet.
func (s *shard) maybeUnload(sl *slot) {
	if sl.member != nil && (!sl.unload || sl.inFlight > 0) || sl.gated || sl.failure != nil {
		return
	}
	s.mu.Lock()
	idle := len(sl.inbox) == 0 && !sl.queued
	if idle && sl.inFlight == 0 {
		delete(s.mu.slots, sl.id)
	}
	s.mu.Unlock()
	if idle && sl.member != nil {
		s.close(sl, nil)
	}
}
