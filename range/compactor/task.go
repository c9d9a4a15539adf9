package compactor

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/shortage"
)

const (
	// defaultPause is the default of Config.Pause.
	defaultPause = 10 * time.Millisecond
	// maxPause bounds the pause between steps that are spread.
	maxPause = 100 * time.Millisecond
	// A pass that would take n times longPass divides its pauses by n. So removal speeds up until it
	// matches the writes, or fills a core.
	longPass = time.Minute
	// A pass that has lasted n times overduePass also divides by n what it yields to requests.
	overduePass = 5 * time.Minute
)

// pause is how long to rest after a step that took so long, if what is left of
// the compaction should take so long. Urgent work does not rest while there is spare CPU.
func (c *Compactor) pause(took, left time.Duration) time.Duration {
	if c.cfg.Pause < 0 {
		return 0
	}
	pause := max(c.cfg.Pause, 2*took)
	if c.preparing.Load() {
		return pause
	}
	steps := c.cfg.Store.Backlog()/int64(c.cfg.BatchLimit) + 1
	elapsed := c.cfg.Spread - left
	expectedSeconds := elapsed.Seconds() + float64(steps)*(took+pause).Seconds()
	pause /= time.Duration(max(expectedSeconds/max(c.cfg.Spread, longPass).Seconds(), 1))
	if c.cfg.Pause != defaultPause {
		pause = max(pause, c.cfg.Pause)
	}
	if c.urgent() {
		if c.cfg.Pause == defaultPause && c.cfg.SpareCPU() {
			return 0
		}
		return pause
	}
	pause = max(pause, c.cfg.Yield(took)/max(elapsed/overduePass, 1))
	if c.hasWaiter((*waiter).partial) {
		return pause
	}
	return max(pause, min(left/time.Duration(steps)-took, maxPause))
}

// Run compacts until the task's group stops, or until the engine fails, whose fault it returns. It
// may then be called again, which forgets the fault.
func (c *Compactor) Run(t *background.Task) error {
	c.mu.Lock()
	if !errors.Is(c.mu.err, ErrStopped) {
		c.mu.err = nil
	}
	c.mu.Unlock()
	// since is when work on the current pass began.
	var since time.Time
	return background.Paced{
		Wake: &c.kick,
		Step: func() (bool, error) {
			began, passes := t.Now(), c.passes.Load()
			if since.IsZero() {
				since = began
			}
			more, err := c.Step()
			if err != nil {
				return false, err
			}
			done := c.passes.Load() > passes
			if more || done {
				c.cfg.Stepped(t.Now().Sub(began))
			}
			if done {
				c.cfg.Finished(t.Now().Sub(since))
			}
			if done || !more {
				since = time.Time{}
			}
			return more, nil
		},
		Pause: func(took time.Duration) time.Duration {
			if since.IsZero() { // between two passes
				return c.pause(took, 0)
			}
			return c.pause(took, since.Add(c.cfg.Spread).Sub(t.Now()))
		},
		Transient: shortage.Is,
		Retrying:  func(err error) { c.cfg.Logger.Warn("compaction paused by resource exhaustion", zap.Error(err)) },
	}.Run(t)
}

// Stop fails the waits for a removal. The rest of the garbage is removed after the next start.
func (c *Compactor) Stop() { c.tell(nil, ErrStopped) }
