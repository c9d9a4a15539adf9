package replica

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/internal/minheap"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Readers is the reading side of the replicas of a node (R5): it knows of each
// what it has resolved and which span it covers. All methods are safe for
// concurrent use and none of them wakes a range or waits for a worker.
//
// The replica publishes, on its worker and after the engine batch is visible.
// So what Readers knows is never ahead of the engine, and everything in it
// only grows: a check made before a view is opened holds in the view. Snapshots
// and removals are the exceptions: see Steady.
//
// A range that is not loaded is served from its rows, which hold what it had
// resolved when it went to sleep (R10).
type Readers struct {
	db    *pebble.DB
	store *mvcc.Store
	// failing and failed are those of NewReaders.
	failing, failed func(rangeID uint64)

	mu struct {
		sync.RWMutex
		ranges map[uint64]*readState
		// removals counts the replicas that were known and are gone.
		removals int
	}
	ticks atomic.Int64
	// replacements counts the calls of Replacing. whole: the replicas that are here are
	// known to have every key. here is the union of their spans, nil if it is not known: see Have.
	replacements atomic.Int64
	whole        atomic.Bool
	here         atomic.Pointer[[]rangepb.Span]
}

// maxAwaiting bounds the reads that wait at one range.
const maxAwaiting = 100_000

// NewReaders returns the reading side of the ranges on db. failed is called once for each range whose replica
// has found damage and is not served any more. failing returns before any read gets ErrFailed, and goroutines that
// find the damage at the same time may each call it. Neither may block, or call Readers.
func NewReaders(db *pebble.DB, store *mvcc.Store, failing, failed func(rangeID uint64)) *Readers {
	r := &Readers{db: db, store: store, failing: failing, failed: failed}
	r.mu.ranges = make(map[uint64]*readState)
	return r
}

// readState is what is published of one range. It exists from the first read
// or load on: a sleeping range keeps it. One without a replica on this node is
// kept while somebody waits at it.
type readState struct {
	readers  *Readers
	rangeID  uint64
	resolved atomic.Int64
	desc     atomic.Pointer[rangepb.RangeDescriptor] // nil while there is no replica
	failed   atomic.Bool
	// leader is the replica that leads, 0: none is known, or the group sleeps.
	leader atomic.Uint64
	// ledIn is the Raft term in which the replica here leads, 0 while it does not.
	ledIn atomic.Uint64
	// replacing: a snapshot is being put in the place of the data.
	replacing atomic.Bool
	// retired: the replica was removed from its range. See Retire.
	retired atomic.Bool

	awaiting atomic.Int64
	mu       struct {
		sync.Mutex
		waiters minheap.Heap[awaiter]
		// early wait for a descriptor of their epoch; their revision is resolved.
		early []awaiter
		// dropped: it is not of Readers any more, and nobody may wait at it.
		dropped bool
	}
}

// Await calls done once the replica has resolved rev under the named epoch or a
// later one: at once on the caller's goroutine if it has, else later on the
// worker, where done must not block. Errors: ErrFailed, ErrAwaitExpired,
// ErrTooManyRequests, a shortage (shortage.Is). A range that this node does not know yet is waited for: a
// split may be about to begin it.
func (r *Readers) Await(rangeID, epoch uint64, rev int64, done func(error)) {
	s, err := r.state(rangeID)
	if err != nil {
		done(err)
		return
	}
	if ok, err := s.resolves(epoch, rev); ok || err != nil {
		done(err)
		return
	}
	w := awaiter{epoch: epoch, revision: rev, since: r.ticks.Load(), done: done}
	if s.desc.Load() == nil {
		s = r.begin(rangeID, nil)
	}
	for !s.wait(w) {
		s = r.begin(rangeID, nil) // dropped meanwhile
	}
	if s.desc.Load() == nil {
		r.refuseIfMerged(s)
	}
}

// View opens one engine view at revision rev (math.MaxInt64: what is applied)
// of the keys of the pieces, provided that every range has an epoch not below
// the named one, covers its piece and has resolved what it must. Errors:
// *rangepb.Error, ErrNotResolved, mvcc.ErrCompacted, ErrFailed. The caller closes
// the view. At math.MaxInt64 it holds latches on the keys that it reads.
func (r *Readers) View(rev int64, pieces ...rangepb.Piece) (view *mvcc.StateView, err error) {
	err = r.Steady(pieces, func() (err error) {
		if view, err = r.store.View(rev); err == nil {
			view.Latched()
		}
		return err
	}, func() error {
		if view == nil {
			return nil
		}
		return view.Close()
	})
	return view, err
}

// Check makes the checks of View for an engine view that is opened after it, unless a
// snapshot is installed meanwhile: see Steady. What is published only grows, so they hold
// there, too.
func (r *Readers) Check(pieces ...rangepb.Piece) error {
	for i := range pieces {
		p := &pieces[i]
		s, err := r.state(p.RangeID)
		if err != nil {
			return err
		}
		ok, err := s.resolves(p.Epoch, p.Resolve)
		if err != nil {
			return err
		}
		desc := s.desc.Load() // nil if the replica was removed just now
		if !ok || desc == nil {
			return fmt.Errorf("%w: range %d epoch %d: %d, resolved %d", ErrNotResolved, p.RangeID, p.Epoch, p.Resolve, s.resolved.Load())
		}
		if !desc.Span().Covers(p.Span()) {
			return staleEpoch(p.RangeID, desc)
		}
	}
	return nil
}

// Resolved returns what the replica of the range has resolved. ok is false if
// this node has no such range.
func (r *Readers) Resolved(rangeID uint64) (rev int64, ok bool) {
	s, err := r.state(rangeID)
	if err != nil || s.desc.Load() == nil {
		return 0, false
	}
	return s.resolved.Load(), true
}

// Descriptor returns the descriptor that the replica of the range has applied,
// or nil. It must not be changed.
func (r *Readers) Descriptor(rangeID uint64) *rangepb.RangeDescriptor {
	s, err := r.state(rangeID)
	if err != nil {
		return nil
	}
	return s.desc.Load()
}

// Leader returns the replica that leads the range as far as the one here knows, 0 if it
// knows of none, sleeps, or there is none here.
func (r *Readers) Leader(rangeID uint64) (replicaID uint64) {
	return r.published(rangeID).leader.Load()
}

// LedIn returns the Raft term in which the replica here leads the range, 0 if it does not.
func (r *Readers) LedIn(rangeID uint64) (term uint64) { return r.published(rangeID).ledIn.Load() }

// published returns the state of a range without I/O, or else unknownRange.
func (r *Readers) published(rangeID uint64) *readState {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return cmp.Or(r.mu.ranges[rangeID], &unknownRange)
}

// unknownRange stays empty.
var unknownRange readState

// Tick expires reads that have waited for more than maxTicks calls of Tick, with
// ErrAwaitExpired, or for a little more: it does not look at all ranges in each tick, which
// would cost a node with thousands of sleeping ones more than all else. Their callers nudge
// the range (R5) long before.
func (r *Readers) Tick(maxTicks int) {
	now := r.ticks.Add(1)
	if now%int64(maxTicks/64+1) != 0 {
		return
	}
	r.mu.RLock()
	states := make([]*readState, 0, 16)
	// In any order: sorted below, so that callers hear of it in the order of ids.
	for _, s := range r.mu.ranges {
		if s.awaiting.Load() > 0 {
			states = append(states, s)
		}
	}
	r.mu.RUnlock()
	slices.SortFunc(states, func(a, b *readState) int { return cmp.Compare(a.rangeID, b.rangeID) })
	for _, s := range states {
		s.expire(now - int64(maxTicks))
		if s.desc.Load() == nil {
			r.drop(s)
		}
	}
}

// Expire fails all reads that wait for a range, with ErrAwaitExpired.
func (r *Readers) Expire(rangeID uint64) {
	if s := r.published(rangeID); s.awaiting.Load() > 0 {
		s.expire(r.ticks.Load() + 1)
	}
}

// drop forgets a range that has no replica here, unless somebody waits for it.
func (r *Readers) drop(s *readState) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.desc.Load() == nil && !s.failed.Load() && !s.replacing.Load() && s.awaiting.Load() == 0 {
		s.mu.dropped = true
		delete(r.mu.ranges, s.rangeID)
	}
}

// state returns the published state of a range, from its rows if nobody has
// asked before. That of a range without a replica here says so and is of no
// other use.
func (r *Readers) state(rangeID uint64) (*readState, error) {
	r.mu.RLock()
	s, removals := r.mu.ranges[rangeID], r.mu.removals
	r.mu.RUnlock()
	if s != nil && s.desc.Load() != nil {
		return s, nil
	}
	saved, err := r.load(rangeID)
	switch {
	case errors.Is(err, ErrNoReplica):
		if s != nil && s.failed.Load() {
			return s, nil // see Lose
		}
		return r.newReadState(rangeID), nil
	case err != nil:
		return nil, err
	}
	r.mu.Lock()
	if r.mu.removals != removals {
		r.mu.Unlock()
		return r.state(rangeID) // the rows that were read may be gone
	}
	return r.beginAndUnlock(rangeID, &saved), nil
}

// load reads the rows of a replica. Errors: ErrNoReplica, a shortage, or ErrFailed, after which the range is lost.
func (r *Readers) load(rangeID uint64) (Saved, error) {
	snap := r.db.NewSnapshot()
	saved, err := Load(snap, rangeID)
	if err = errors.Join(err, snap.Close()); err == nil || errors.Is(err, ErrNoReplica) || shortage.Is(err) {
		return saved, err
	}
	r.Lose(rangeID)
	return saved, fmt.Errorf("%w: %w", ErrFailed, err)
}

func (r *Readers) newReadState(rangeID uint64) *readState {
	s := &readState{rangeID: rangeID, readers: r}
	s.resolved.Store(-1)
	return s
}

// begin makes a replica known, with what its rows say unless it is known
// already. It returns its state; without rows that is one to wait at.
func (r *Readers) begin(rangeID uint64, saved *Saved) *readState {
	r.mu.Lock()
	return r.beginAndUnlock(rangeID, saved)
}

// beginAndUnlock is begin for a caller that holds r.mu. It unlocks before it answers readers.
func (r *Readers) beginAndUnlock(rangeID uint64, saved *Saved) *readState {
	s := r.mu.ranges[rangeID]
	if s == nil {
		s = r.newReadState(rangeID)
		r.mu.ranges[rangeID] = s
	}
	first := saved != nil && s.desc.Load() == nil
	if first {
		// This is done under the lock: the replica itself publishes only afterwards.
		s.resolved.Store(saved.Resolved)
		s.desc.Store(saved.Descriptor)
		r.changedLocked()
	}
	r.mu.Unlock()
	if first && s.awaiting.Load() > 0 && !s.replacing.Load() {
		s.release(saved.Resolved, true)
	}
	return s
}

// resolves reports whether the replica has resolved rev under the epoch or a
// later one.
func (s *readState) resolves(epoch uint64, rev int64) (bool, error) {
	if s.retired.Load() {
		return false, fmt.Errorf("%w: the replica of range %d was removed", ErrNotResolved, s.rangeID)
	}
	if s.failed.Load() {
		return false, fmt.Errorf("%w: range %d", ErrFailed, s.rangeID)
	}
	desc := s.desc.Load()
	return desc != nil && desc.Epoch >= epoch && s.resolved.Load() >= rev && !s.replacing.Load(), nil
}

// publish makes a visible state known and lets go whoever waited for it.
func (s *readState) publish(desc *rangepb.RangeDescriptor, resolved int64) {
	newSpan := s.set(desc, resolved)
	if s.awaiting.Load() > 0 {
		s.release(resolved, newSpan)
	}
}

func (s *readState) set(desc *rangepb.RangeDescriptor, resolved int64) (newSpan bool) {
	if resolved < s.resolved.Load() {
		panic(fmt.Sprintf("replica: range %d: resolved falls from %d to %d (I1)", s.rangeID, s.resolved.Load(), resolved))
	}
	// The descriptor is stored last, so that a reader that sees the new epoch sees the
	// revision that came with it.
	s.resolved.Store(resolved)
	if newSpan = s.desc.Load() != desc; newSpan {
		s.desc.Store(desc)
	}
	return newSpan
}

// noLeader says that the replica here has no word on who leads any more.
func (s *readState) noLeader() {
	s.leader.Store(0)
	s.ledIn.Store(0)
}

// Lose says that the replica of a range never runs here: it cannot be loaded, or the one that it
// would be split from is damaged. Who waits for it, and who asks later, hears ErrFailed.
func (r *Readers) Lose(rangeID uint64) { r.begin(rangeID, nil).fail() }

// fail ends the reading of a replica that found damage.
func (s *readState) fail() {
	if !s.failed.Load() {
		s.readers.failing(s.rangeID)
	}
	first := !s.failed.Swap(true)
	s.refuse(fmt.Errorf("%w: range %d", ErrFailed, s.rangeID))
	if first {
		s.readers.failed(s.rangeID)
	}
}

// refuse ends all reads that wait.
func (s *readState) refuse(err error) {
	for _, w := range s.takeWaiters(math.MaxInt64) {
		w.done(err)
	}
}
