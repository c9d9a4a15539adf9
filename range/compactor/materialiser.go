package compactor

import (
	"cmp"
	"fmt"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/mvcc"
)

// This file writes out, beside the traffic, the large deletions that a
// node has applied as one row each (mvcc, pending deletions): who needs a tombstone
// and an event for each key waits for it, everybody else does not notice.

// MaterialiserStore is the engine's data, as the materialiser needs it (mvcc.Store).
type MaterialiserStore interface {
	// Pending returns the number of keys whose deletion is to be written out.
	Pending() int64
	// MaterialiseStep writes out so many.
	MaterialiseStep(maxKeys int) (mvcc.Materialised, error)
}

// MaterialiserConfig says what a Materialiser works on and how gently.
type MaterialiserConfig struct {
	Store MaterialiserStore
	// Finished is called when a deletion is written out, from the goroutine that
	// steps: who waited for it can go on.
	Finished func()
	// Damaged takes what a step has met, no shortage, and says whether it was damage of
	// one deletion, which steps leave out from now on.
	Damaged func(error) bool
	// StepKeys is how many keys a step writes out, some microseconds each. Default
	// 500.
	StepKeys int
	// Pause is the least between two steps: as long as the step took, if that is
	// more, which leaves the others half of a core at least. Default 1 ms, negative
	// for none at all.
	Pause time.Duration
	// Awaited says that somebody waits for what is pending: then a pause is a quarter of
	// the step before it.
	Awaited func() bool
	// Deferrable says that slow progress harms nobody. Unless the work is awaited, it then gets an
	// eighth of the time.
	Deferrable func() bool
	Logger     *zap.Logger
}

// Materialiser is a state machine in small steps. Run drives it. Kick is safe for concurrent use.
type Materialiser struct {
	cfg    MaterialiserConfig
	kick   background.Signal
	failed atomic.Bool
}

// NewMaterialiser returns a materialiser that does nothing before Run, or Step.
func NewMaterialiser(cfg MaterialiserConfig) *Materialiser {
	if cfg.StepKeys <= 0 {
		cfg.StepKeys = 500
	}
	cfg.Pause = cmp.Or(cfg.Pause, time.Millisecond)
	return &Materialiser{cfg: cfg}
}

// Kick says that something may be pending. It does not block.
func (m *Materialiser) Kick() {
	if m.cfg.Store.Pending() > 0 {
		m.kick.Notify()
	}
}

// Step does a bounded amount of work. It reports whether there is more to do right
// away. Damage of one deletion is no error: the others go on. After a shortage
// (shortage.Is) the same is to be done again; after any other error there is nothing
// more: the engine failed.
func (m *Materialiser) Step() (more bool, err error) {
	if m.failed.Load() {
		return false, nil
	}
	did, err := m.cfg.Store.MaterialiseStep(m.cfg.StepKeys)
	switch {
	case err == nil:
	case shortage.Is(err):
		return false, fmt.Errorf("materialiser: %w", err)
	case m.cfg.Damaged(err):
		return true, nil
	default:
		m.failed.Store(true)
		return false, fmt.Errorf("materialiser: %w", err)
	}
	if did.Revision != 0 {
		m.cfg.Logger.Info("finished a large deletion", zap.Int64("revision", did.Revision))
		m.cfg.Finished()
	}
	return !did.Done, nil
}

// maxDeferral bounds the pause of deferrable work, because somebody may begin to wait during it.
const maxDeferral = 500 * time.Millisecond

// pause is how long to rest after a step that took so long.
func (m *Materialiser) pause(took time.Duration) time.Duration {
	switch {
	case m.cfg.Pause < 0:
		return 0
	case m.cfg.Awaited():
		return took / 4
	case m.cfg.Deferrable():
		return max(m.cfg.Pause, took, min(7*took, maxDeferral))
	}
	return max(m.cfg.Pause, took)
}

// Run writes out deletions until the task's group stops, or until the engine fails, whose fault
// it returns.
func (m *Materialiser) Run(t *background.Task) error {
	m.Kick()
	return background.Paced{
		Wake: &m.kick, Step: m.Step, Pause: m.pause, Transient: shortage.Is,
		Retrying: func(err error) { m.cfg.Logger.Warn("large deletion paused by resource exhaustion", zap.Error(err)) },
	}.Run(t)
}
