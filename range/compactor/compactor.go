// Package compactor removes from a node's engine what a compaction of the
// keyspace has made garbage (revisions.md R9), in small steps beside the
// traffic.
package compactor

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/internal/storage/gc"
	"github.com/hawser-kv/hawser/range/shortage"
)

// ErrStopped ends the waiting for a compaction when the node stops.
var ErrStopped = errors.New("compactor: stopped")

// Store is the engine's data, as the compactor needs it (mvcc.Store). If it is also a gc.Store, each
// span has its own threshold.
type Store interface {
	// Forgotten is the revision below which versions may be gone.
	Forgotten() int64
	// SetForgotten raises it, durably, before anything is removed.
	SetForgotten(revision int64) error
	// CompactStep removes a bounded amount and says whether all is done.
	CompactStep(maxEvents int) (done bool, err error)
	// Backlog estimates what is left for further steps, in events.
	Backlog() int64
}

// Preparer is a Store that reads what a compaction will remove.
type Preparer interface {
	// Requested is told the revision of every Request.
	Requested(revision int64)
	// Prepare does a bounded part of what must precede SetForgotten(revision), and reports
	// whether more remains.
	Prepare(revision int64) (more bool)
}

// Config says what a Compactor works on and how gently.
type Config struct {
	Store Store
	// Complete returns the revision up to which every range of this node is
	// complete: nothing at or below it is still to be applied. Only what lies
	// below it may be removed, for the revision index would not name what
	// comes later.
	Complete func() int64
	// CompleteByKey, if set, replaces Complete with a revision for each key.
	CompleteByKey func() gc.Thresholds
	// Floors returns how far keys may be removed beyond the revision of Request. It may fall again.
	// May be nil.
	Floors func() gc.Thresholds
	// Hold reports that Complete cannot be relied on. Nothing is forgotten or removed meanwhile.
	// May be nil.
	Hold func() bool
	// BatchLimit is the number of revisions one step removes. Default 1000.
	BatchLimit int
	// Pause is the least between two steps, so that writers are not held up:
	// twice as long as the step took if that is more, which leaves them two
	// thirds of a core. Default 10 ms, negative for none at all. A large backlog
	// shortens the pauses, but not below a Pause other than the default.
	Pause time.Duration
	// Spread is how long a compaction with much to do should take: what it
	// removes goes through the engine's flushes and merges, which are felt less
	// one after the other than in a row. It may take longer by Pause, and is done
	// sooner if there is little to do, or if somebody waits for it (WhenRemoved).
	// Default one minute, negative for as soon as Pause allows.
	Spread time.Duration
	// GraceTicks is the length of a grace period (BeginGrace) in calls of Tick. 0: none.
	GraceTicks int
	// DelayTicks is how long a threshold stays behind a compaction, so that reads in flight finish.
	DelayTicks int
	// SkipDelay says that room may soon be short, which ends the delay. May be nil.
	SkipDelay func() bool
	// GatherTicks separates the starts of passes that read mostly other spans' events, so that each
	// serves many spans.
	GatherTicks int
	// Hurry says that room is short: nothing is spread or put off. May be nil.
	Hurry func() bool
	// Yield returns the least pause after a step that took so long, unless the work is urgent.
	// Default: none.
	Yield func(took time.Duration) time.Duration
	// SpareCPU reports that work that somebody waits for needs no pauses, if Pause is the default.
	// Default: never.
	SpareCPU func() bool
	// Stepped is told how long a step took, and Finished how long a compaction did,
	// rests included. Under Run only. Both or none.
	Stepped, Finished func(time.Duration)
	Logger            *zap.Logger
}

// Compactor is a state machine in small steps: Request names the compacted
// revision, Step does a bounded part of what is to be done. Run drives it.
// Safe for concurrent use,
// except that one caller at a time may Step.
type Compactor struct {
	cfg   Config
	store gc.Store
	// preparer is the store, or nil if it needs no preparation.
	preparer Preparer
	kick     background.Signal
	// own is the group of Start.
	own *background.Group
	// preparing is true between the steps of a Preparer, which are not spread.
	preparing atomic.Bool
	// passing is true while the store has a pass, and passes counts those that have ended.
	passing atomic.Bool
	passes  atomic.Int64
	// stepping is held during a step.
	stepping sync.Mutex
	// target is that of the last pass. stepping guards it.
	target gc.Thresholds
	mu     struct {
		sync.Mutex
		// requested is the compacted revision, and finished the highest up to which the garbage of
		// all keys was removed.
		requested, finished int64
		schedule            schedule
		waiters             []*waiter
		err                 error
	}
}

// New returns a compactor that does nothing before Start, or Step.
func New(cfg Config) *Compactor {
	if cfg.BatchLimit <= 0 {
		cfg.BatchLimit = 1000
	}
	if cfg.Pause == 0 {
		cfg.Pause = defaultPause
	}
	if cfg.Spread == 0 {
		cfg.Spread = time.Minute
	}
	if cfg.Yield == nil {
		cfg.Yield = func(time.Duration) time.Duration { return 0 }
	}
	if cfg.SpareCPU == nil {
		cfg.SpareCPU = func() bool { return false }
	}
	if cfg.Logger == nil {
		cfg.Logger = zap.NewNop()
	}
	store, ok := cfg.Store.(gc.Store)
	if !ok {
		store = &uniformStore{Store: cfg.Store}
	}
	if cfg.CompleteByKey == nil {
		cfg.CompleteByKey = func() gc.Thresholds { return gc.Uniform(max(cfg.Complete(), cfg.Store.Forgotten())) }
	}
	preparer, _ := cfg.Store.(Preparer)
	return &Compactor{cfg: cfg, store: store, preparer: preparer}
}

// Request tells the compacted revision. It only grows.
func (c *Compactor) Request(revision int64) {
	if c.preparer != nil {
		c.preparer.Requested(revision)
	}
	c.mu.Lock()
	grew := revision > c.mu.requested
	c.mu.requested = max(c.mu.requested, revision)
	c.mu.Unlock()
	if grew {
		c.refresh()
		c.Kick()
	}
}

// Again says that rows came by a snapshot: what of them is garbage by a compaction that
// has ended here is removed, too.
func (c *Compactor) Again() {
	if s, ok := c.store.(*uniformStore); ok { // a gc.Store notices by itself
		s.again()
	}
	c.Kick()
}

// Kick has the compactor look whether it can go on: the frontier moved.
func (c *Compactor) Kick() { c.kick.Notify() }

// Waiting says whether some garbage is still to be removed, now or later.
func (c *Compactor) Waiting() bool {
	c.mu.Lock()
	wanted := c.mu.schedule.wanted
	c.mu.Unlock()
	return c.passing.Load() || wanted.Exceeds(c.store.Removed())
}

// Wanted returns the newest compacted revision that was requested.
func (c *Compactor) Wanted() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.requested
}

// Removed returns the revision up to which everything that compactions made garbage
// is removed, 0 if nothing was since the start.
func (c *Compactor) Removed() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.finished
}

// Step does a bounded amount of work. It reports whether there is more to do
// right away. After a shortage (shortage.Is) the same is to be done again; after any
// other error there is nothing more: the engine failed.
func (c *Compactor) Step() (more bool, err error) {
	c.mu.Lock()
	err = c.mu.err
	c.mu.Unlock()
	if err != nil {
		return false, err
	}
	c.stepping.Lock()
	defer c.stepping.Unlock()
	if c.held() {
		c.tell(c.flushing(), nil)
		return false, nil // each Tick brings a Kick
	}
	// One pass after the other: one that began again at each higher target might never end.
	if !c.passing.Load() {
		flushing := c.flushing()
		to := c.due()
		if !to.Exceeds(c.store.Removed()) {
			c.preparing.Store(false)
			c.tell(flushing, nil)
			return false, nil
		}
		if c.held() || c.prepare(to.Lowest(nil, nil)) { // a snapshot may have come meanwhile
			return c.preparing.Load(), nil
		}
		if err := c.store.BeginPass(to); err != nil {
			return false, c.fail(fmt.Errorf("compactor: forget revisions below %d: %w", to.Highest(nil, nil), err))
		}
		c.target = to
		c.passing.Store(true)
		c.mu.Lock()
		c.mu.schedule.began()
		c.mu.Unlock()
	}
	pass, err := c.store.StepPass(c.cfg.BatchLimit)
	if err != nil {
		return false, c.fail(fmt.Errorf("compactor: remove revisions below %d: %w", c.store.Thresholds().Highest(nil, nil), err))
	}
	if !pass.Ended {
		return true, nil
	}
	c.ended(pass)
	return c.Waiting(), nil
}

func (c *Compactor) held() bool { return c.cfg.Hold != nil && c.cfg.Hold() }

// prepare does a step of what must precede the removal of all keys' history below a revision, and
// reports whether more remains.
func (c *Compactor) prepare(revision int64) (more bool) {
	if c.preparer != nil && revision > c.cfg.Store.Forgotten() {
		more = c.preparer.Prepare(revision)
	}
	c.preparing.Store(more)
	return more
}

// ended records a pass, and tells those who waited for it.
func (c *Compactor) ended(pass gc.Pass) {
	revision := c.store.Removed().Lowest(nil, nil)
	c.mu.Lock()
	rose := revision > c.mu.finished
	c.mu.finished = max(c.mu.finished, revision)
	c.mu.schedule.ended(pass, c.cfg.GatherTicks)
	c.mu.Unlock()
	c.passing.Store(false)
	c.passes.Add(1)
	if rose {
		c.cfg.Logger.Info("finished scheduled compaction", zap.Int64("compact-revision", revision))
	}
	c.tell(nil, nil)
}

// AwaitStep waits for the step in progress, if there is one. Later steps see the current Hold.
func (c *Compactor) AwaitStep() {
	c.stepping.Lock()
	defer c.stepping.Unlock()
}

// IsRemoving waits for the step in progress, and reports whether the current pass may still remove versions of
// the keys [start, end). Later passes see the current CompleteByKey.
func (c *Compactor) IsRemoving(start, end []byte) bool {
	c.stepping.Lock()
	defer c.stepping.Unlock()
	return c.passing.Load() && gc.Min(c.target, gc.Within(start, end, gc.Unbounded, 0)).Exceeds(c.store.Removed())
}

// fail ends all waits, unless the error is a shortage.
func (c *Compactor) fail(err error) error {
	if !shortage.Is(err) {
		c.tell(nil, err)
	}
	return err
}

func (c *Compactor) hurried() bool { return c.cfg.Hurry != nil && c.cfg.Hurry() }

// urgent says whether somebody waits for the removal of all keys' garbage, or room is short.
func (c *Compactor) urgent() bool {
	return c.hasWaiter(func(w *waiter) bool { return !w.partial() }) || c.hurried()
}
