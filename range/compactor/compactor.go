// Package compactor does a node's upkeep of data, in small steps beside the traffic. It removes the history that a
// compaction has made garbage (R9). materialiser.go writes out large deletions, and reclaim*.go returns unused
// disk space and memory to the system.
//
// It must never hold up writers, and reclaiming must never remove data.
package compactor

import (
	"cmp"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/mvcc"
)

// ErrStopped ends the waiting for a compaction when the node stops.
var ErrStopped = errors.New("compactor: stopped")

// Store is the engine's data, as the compactor needs it.
type Store interface {
	mvcc.GCStore
	// Forgotten is the revision below which no key can be read.
	Forgotten() int64
	// Backlog estimates what is left for further steps, in events.
	Backlog() int64
	// Requested is told the revision of every Request.
	Requested(revision int64)
	// Prepare does a bounded part of what must precede the removal of all keys' history below a
	// revision, and reports whether more remains.
	Prepare(revision int64) (more bool)
}

// Config says what a Compactor works on and how gently.
type Config struct {
	Store Store
	// CompleteByKey returns for each key the revision up to which its range is complete here: nothing
	// at or below it is still to be applied. Only what lies below it may be removed, for the revision
	// index would not name what comes later.
	CompleteByKey func() mvcc.Thresholds
	// Floors returns how far keys may be removed beyond the revision of Request. It may fall again.
	Floors func() mvcc.Thresholds
	// Hold reports that CompleteByKey cannot be relied on. Nothing is forgotten or removed meanwhile.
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
	// sooner if there is little to do, or if somebody waits for it (Await).
	// Default one minute, negative for as soon as Pause allows.
	Spread time.Duration
	// GraceTicks is the length of a grace period (BeginGrace) in calls of Tick. 0: none.
	GraceTicks int
	// DelayTicks is how long a threshold stays behind a compaction, so that reads in flight finish.
	DelayTicks int
	// SkipDelay says that room may soon be short, which ends the delay.
	SkipDelay func() bool
	// GatherTicks separates the starts of passes that read mostly other spans' events, so that each
	// serves many spans.
	GatherTicks int
	// Hurry says that room is short: nothing is spread or put off.
	Hurry func() bool
	// Yield returns the least pause after a step that took so long, unless the work is urgent.
	Yield func(took time.Duration) time.Duration
	// SpareCPU reports that work that somebody waits for needs no pauses, if Pause is the default.
	SpareCPU func() bool
	// Stepped is told how long a step took, and Finished how long a compaction did,
	// rests included. Under Run only.
	Stepped, Finished func(time.Duration)
	Logger            *zap.Logger
}

// Compactor is a state machine in small steps: Request names the compacted
// revision, Step does a bounded part of what is to be done. Run drives it.
// Safe for concurrent use,
// except that one caller at a time may Step.
type Compactor struct {
	cfg  Config
	kick background.Signal
	// preparing is true between the steps of Store.Prepare, which are not spread.
	preparing atomic.Bool
	// passing is true while the store has a pass, and passes counts those that have ended.
	passing atomic.Bool
	passes  atomic.Int64
	// stepping is held during a step.
	stepping sync.Mutex
	// target is that of the last pass. stepping guards it.
	target mvcc.Thresholds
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

// New returns a compactor that does nothing before Run, or Step.
func New(cfg Config) *Compactor {
	if cfg.BatchLimit <= 0 {
		cfg.BatchLimit = 1000
	}
	cfg.Pause = cmp.Or(cfg.Pause, defaultPause)
	cfg.Spread = cmp.Or(cfg.Spread, time.Minute)
	return &Compactor{cfg: cfg}
}

// Request tells the compacted revision. It only grows.
func (c *Compactor) Request(revision int64) {
	c.cfg.Store.Requested(revision)
	c.mu.Lock()
	grew := revision > c.mu.requested
	c.mu.requested = max(c.mu.requested, revision)
	c.mu.Unlock()
	if grew {
		c.refresh()
		c.Kick()
	}
}

// Kick has the compactor look whether it can go on: the frontier moved, or a snapshot has brought garbage.
func (c *Compactor) Kick() { c.kick.Notify() }

// Waiting says whether some garbage is still to be removed, now or later.
func (c *Compactor) Waiting() bool {
	c.mu.Lock()
	wanted := c.mu.schedule.wanted
	c.mu.Unlock()
	return c.passing.Load() || wanted.Exceeds(c.cfg.Store.Removed())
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
	if c.cfg.Hold() {
		c.tell(c.flushing(), nil)
		return false, nil // each Tick brings a Kick
	}
	// One pass after the other: one that began again at each higher target might never end.
	if !c.passing.Load() {
		flushing := c.flushing()
		to := c.due()
		if !to.Exceeds(c.cfg.Store.Removed()) {
			c.preparing.Store(false)
			c.tell(flushing, nil)
			return false, nil
		}
		if c.cfg.Hold() || c.prepare(to.Lowest(nil, nil)) { // a snapshot may have come meanwhile
			return c.preparing.Load(), nil
		}
		if err := c.cfg.Store.BeginPass(to); err != nil {
			return false, c.fail(fmt.Errorf("compactor: forget revisions below %d: %w", to.Highest(nil, nil), err))
		}
		c.target = to
		c.passing.Store(true)
		c.mu.Lock()
		c.mu.schedule.began()
		c.mu.Unlock()
	}
	pass, err := c.cfg.Store.StepPass(c.cfg.BatchLimit)
	if err != nil {
		return false, c.fail(fmt.Errorf("compactor: remove revisions below %d: %w", c.cfg.Store.Thresholds().Highest(nil, nil), err))
	}
	if !pass.Ended {
		return true, nil
	}
	c.ended(pass)
	return c.Waiting(), nil
}

// prepare does a step of what must precede the removal of all keys' history below a revision, and
// reports whether more remains.
func (c *Compactor) prepare(revision int64) (more bool) {
	more = revision > c.cfg.Store.Forgotten() && c.cfg.Store.Prepare(revision)
	c.preparing.Store(more)
	return more
}

// ended records a pass, and tells those who waited for it.
func (c *Compactor) ended(pass mvcc.GCPass) {
	revision := c.cfg.Store.Removed().Lowest(nil, nil)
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
	return c.passing.Load() && mvcc.MinThresholds(c.target, mvcc.ThresholdsWithin(start, end, mvcc.UnboundedThreshold, 0)).Exceeds(c.cfg.Store.Removed())
}

// fail ends all waits, unless the error is a shortage.
func (c *Compactor) fail(err error) error {
	if !shortage.Is(err) {
		c.tell(nil, err)
	}
	return err
}

// urgent says whether somebody waits for the removal of all keys' garbage, or room is short.
func (c *Compactor) urgent() bool {
	return c.hasWaiter(func(w *waiter) bool { return !w.partial() }) || c.cfg.Hurry()
}
