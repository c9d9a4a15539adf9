package admission

import "time"

const (
	// yieldMemory is how long background work yields after a request waited or a repair worked.
	yieldMemory = time.Second
	// maxYield bounds one pause, so that a step that was slow by accident costs little.
	maxYield = 500 * time.Millisecond
)

// Yield returns how long a move, a backup or a compaction must pause after it has worked for a
// time. It gets a quarter of the time while clients wait or a repair runs, and an eighth during both.
func (c *Controller) Yield(worked time.Duration) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.cfg.Now()
	contended, repairing := now < c.contendedUntil, now < c.repairingUntil
	switch {
	case contended && repairing:
		return min(7*worked, maxYield)
	case contended || repairing:
		return min(3*worked, maxYield)
	}
	return 0
}

// Repairing records that the node is restoring a range's redundancy. A repair does not yield.
func (c *Controller) Repairing() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.repairingUntil = c.cfg.Now() + yieldMemory
}
