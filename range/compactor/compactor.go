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
	"github.com/hawser-kv/hawser/range/shortage"
)

// ErrStopped ends the waiting for a compaction when the node stops.
var ErrStopped = errors.New("compactor: stopped")

// Store is the engine's data, as the compactor needs it (mvcc.Store).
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
	// Hold reports that a replica may still apply revisions at or below the forgotten one, or
	// below Complete. Nothing is forgotten or removed meanwhile. May be nil.
	Hold func() bool
	// BatchLimit is the number of revisions one step removes. Default 1000.
	BatchLimit int
	// Pause is the least between two steps, so that writers are not held up:
	// twice as long as the step took if that is more, which leaves them two
	// thirds of a core at least. Default 10 ms, negative for none at all.
	Pause time.Duration
	// Spread is how long a compaction with much to do should take: what it
	// removes goes through the engine's flushes and merges, which are felt less
	// one after the other than in a row. It may take longer by Pause, and is done
	// sooner if there is little to do, or if somebody waits for it (WhenRemoved).
	// Default one minute, negative for as soon as Pause allows.
	Spread time.Duration
	// GraceTicks is the length of a grace period (BeginGrace) in calls of Tick. 0: none.
	GraceTicks int
	// Hurry says that room is short: nothing is spread or put off. May be nil.
	Hurry func() bool
	// Yield returns the least pause after a step that took so long, unless the work is urgent.
	// May be nil.
	Yield func(took time.Duration) time.Duration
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
	cfg  Config
	kick background.Signal
	// own is the group of Start.
	own *background.Group
	// preparing is true between the steps of a Preparer, which are not spread.
	preparing atomic.Bool
	// stepping is held during a step.
	stepping sync.Mutex
	mu       struct {
		sync.Mutex
		// wanted is the compacted revision, finished the one up to which
		// everything is removed.
		wanted, finished int64
		// again counts how often rows came from elsewhere, of which some may be garbage
		// already; redone is the count up to which they are removed.
		again, redone int
		waiters       []waiter
		err           error
		grace         grace
	}
}

type waiter struct {
	revision int64
	done     func(error)
}

// New returns a compactor that does nothing before Start, or Step.
func New(cfg Config) *Compactor {
	if cfg.BatchLimit <= 0 {
		cfg.BatchLimit = 1000
	}
	if cfg.Pause == 0 {
		cfg.Pause = 10 * time.Millisecond
	}
	if cfg.Spread == 0 {
		cfg.Spread = time.Minute
	}
	if cfg.Logger == nil {
		cfg.Logger = zap.NewNop()
	}
	return &Compactor{cfg: cfg}
}

// Request tells the compacted revision. It only grows.
func (c *Compactor) Request(revision int64) {
	if p, ok := c.cfg.Store.(Preparer); ok {
		p.Requested(revision)
	}
	c.mu.Lock()
	grew := revision > c.mu.wanted
	c.mu.wanted = max(c.mu.wanted, revision)
	c.mu.Unlock()
	if grew {
		c.Kick()
	}
}

// Again says that rows came by a snapshot: what of them is garbage by a compaction that
// has ended here is removed, too.
func (c *Compactor) Again() {
	c.mu.Lock()
	c.mu.again++
	c.mu.Unlock()
	c.Kick()
}

// Resume forgets the fault that ended Run, which may then be called again.
func (c *Compactor) Resume() {
	c.mu.Lock()
	c.mu.err = nil
	c.mu.Unlock()
	c.Kick()
}

// Kick has the compactor look whether it can go on: the frontier moved.
func (c *Compactor) Kick() { c.kick.Notify() }

// Waiting says whether a compaction waits for the frontier or is under way.
func (c *Compactor) Waiting() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.finished < c.mu.wanted || c.mu.redone < c.mu.again
}

// Wanted returns the newest compacted revision that was requested.
func (c *Compactor) Wanted() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.wanted
}

// Removed returns the revision up to which everything that compactions made garbage
// is removed, 0 if nothing was since the start.
func (c *Compactor) Removed() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.finished
}

// WhenRemoved calls done once everything that the compaction of revision made
// garbage is removed: at once if it is. An error is the fault that ended the
// compactor.
func (c *Compactor) WhenRemoved(revision int64, done func(error)) {
	c.mu.Lock()
	if c.mu.finished < revision && c.mu.err == nil {
		c.mu.waiters = append(c.mu.waiters, waiter{revision, done})
		c.mu.Unlock()
		c.Kick() // it may be waiting out a grace period
		return
	}
	err := c.mu.err
	if c.mu.finished >= revision {
		err = nil
	}
	c.mu.Unlock()
	done(err)
}

// Step does a bounded amount of work. It reports whether there is more to do
// right away. After a shortage (shortage.Is) the same is to be done again; after any
// other error there is nothing more: the engine failed.
func (c *Compactor) Step() (more bool, err error) {
	c.mu.Lock()
	wanted, finished, again, err := c.mu.wanted, c.mu.finished, c.mu.again, c.mu.err
	redone := c.mu.redone
	c.mu.Unlock()
	if err != nil || finished >= wanted && redone == again {
		return false, err
	}
	c.stepping.Lock()
	defer c.stepping.Unlock()
	if c.cfg.Hold != nil && c.cfg.Hold() {
		return false, nil // each Tick brings a Kick
	}
	// One after the other: with a higher target the store would begin again, and
	// never end while targets come faster than it reaches one.
	if forgotten := c.cfg.Store.Forgotten(); finished >= forgotten && forgotten < wanted {
		next, ok := c.due(forgotten, wanted)
		if !ok || c.cfg.Hold != nil && c.cfg.Hold() { // a replica may have fallen behind meanwhile
			return false, nil // Kick comes when the frontier has moved, and with each Tick
		}
		if p, ok := c.cfg.Store.(Preparer); ok {
			more := p.Prepare(next)
			if c.preparing.Store(more); more {
				return true, nil
			}
		}
		if err := c.cfg.Store.SetForgotten(next); err != nil {
			return false, c.fail(fmt.Errorf("compactor: forget revisions below %d: %w", next, err))
		}
	}
	target := c.cfg.Store.Forgotten()
	done, err := c.cfg.Store.CompactStep(c.cfg.BatchLimit)
	if err != nil {
		return false, c.fail(fmt.Errorf("compactor: remove revisions below %d: %w", target, err))
	}
	if !done {
		return true, nil
	}
	// The store has begun at its first row after each Again.
	c.mu.Lock()
	c.mu.redone = again
	c.mu.Unlock()
	c.cfg.Logger.Info("finished scheduled compaction", zap.Int64("compact-revision", target))
	c.finish(target, nil)
	return c.Waiting(), nil
}

// AwaitStep waits for the step in progress, if there is one. Later steps see the current Hold.
func (c *Compactor) AwaitStep() {
	c.stepping.Lock()
	defer c.stepping.Unlock()
}

func (c *Compactor) finished() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.finished
}

func (c *Compactor) fail(err error) error {
	if !shortage.Is(err) {
		c.finish(0, err)
	}
	return err
}

// finish records progress or the fault, and tells who waits.
func (c *Compactor) finish(revision int64, err error) {
	c.mu.Lock()
	c.mu.finished = max(c.mu.finished, revision)
	if err != nil {
		c.mu.err = err
	}
	var tell []waiter
	kept := c.mu.waiters[:0]
	for _, w := range c.mu.waiters {
		if err != nil || w.revision <= c.mu.finished {
			tell = append(tell, w)
		} else {
			kept = append(kept, w)
		}
	}
	clear(c.mu.waiters[len(kept):])
	c.mu.waiters = kept
	c.mu.Unlock()
	for _, w := range tell {
		w.done(err)
	}
}

// Awaited says whether somebody waits for what a compaction removes (WhenRemoved).
func (c *Compactor) Awaited() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.mu.waiters) > 0
}

// urgent says whether somebody waits for the removal, or room is short.
func (c *Compactor) urgent() bool { return c.Awaited() || c.cfg.Hurry != nil && c.cfg.Hurry() }
