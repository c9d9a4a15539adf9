package admission

import "time"

// workBudget is the node's budget for background work. Its methods must not block.
type workBudget = interface {
	// ClientWaited records that a request waits, and Repairing that a range's redundancy is being restored.
	ClientWaited()
	Repairing()
	// ChargeDeferrable returns how long work that nobody needs soon must rest after a slice.
	ChargeDeferrable(worked time.Duration) (rest time.Duration)
}

// Yield returns how long a move, a backup or a compaction must pause after it has worked for a time.
func (c *Controller) Yield(worked time.Duration) time.Duration {
	return c.cfg.Background.ChargeDeferrable(worked)
}

// Repairing records that the node is restoring a range's redundancy. A repair does not yield.
func (c *Controller) Repairing() { c.cfg.Background.Repairing() }
