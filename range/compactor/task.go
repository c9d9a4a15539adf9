package compactor

import (
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/range/shortage"
)

// maxPause bounds the pause between steps that are spread.
const maxPause = 100 * time.Millisecond

// pause is how long to rest after a step that took so long, if what is left of
// the compaction should take so long.
func (c *Compactor) pause(took, left time.Duration) time.Duration {
	if c.cfg.Pause < 0 {
		return 0
	}
	pause := max(c.cfg.Pause, 2*took)
	if c.urgent() || c.preparing.Load() {
		return pause
	}
	if c.cfg.Yield != nil {
		pause = max(pause, c.cfg.Yield(took))
	}
	steps := c.cfg.Store.Backlog()/int64(c.cfg.BatchLimit) + 1
	return max(pause, min(left/time.Duration(steps)-took, maxPause))
}

// Run compacts until the task's group stops, or until the engine fails, whose fault it returns.
func (c *Compactor) Run(t *background.Task) error {
	// The compaction at target should be over at end. since is when work on it began.
	var target int64
	var since, end time.Time
	return background.Paced{
		Wake: &c.kick,
		Step: func() (bool, error) {
			began, finished := t.Now(), c.finished()
			if since.IsZero() {
				since = began
			}
			more, err := c.Step()
			if err != nil {
				return false, err
			}
			done := c.finished() > finished
			if c.cfg.Stepped != nil && (more || done) {
				c.cfg.Stepped(t.Now().Sub(began))
			}
			if done && c.cfg.Finished != nil {
				c.cfg.Finished(t.Now().Sub(since))
			}
			if done || !more {
				since = time.Time{}
			}
			if !more {
				target = 0
			} else if forgotten := c.cfg.Store.Forgotten(); forgotten != target {
				target, end = forgotten, began.Add(c.cfg.Spread)
			}
			return more, nil
		},
		Pause:     func(took time.Duration) time.Duration { return c.pause(took, end.Sub(t.Now())) },
		Transient: shortage.Is,
		Retrying:  func(err error) { c.cfg.Logger.Warn("compaction paused by resource exhaustion", zap.Error(err)) },
	}.Run(t)
}

// Start calls Run on a goroutine until Stop. failed is called with a fault of the engine.
func (c *Compactor) Start(failed func(error)) { c.own = background.RunAlone(c.Run, failed) }

// Stop ends what Start began, and fails the calls of WhenRemoved that still wait. The rest of the
// garbage is removed after the next start.
func (c *Compactor) Stop() {
	if c.own != nil {
		c.own.Stop()
		c.own.Wait()
	}
	c.finish(0, ErrStopped)
}
