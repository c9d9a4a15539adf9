package admission

import "time"

// overloadPeriod is how long a node counts as overloaded after a rejection. It spans the gaps
// between rejections, in which clients back off and queues fill again.
const overloadPeriod = 10 * time.Second

// Overloaded reports whether the node has recently rejected any client's request because of MaxBytes
// or MaxWait. Rejections by Reserve do not count: those requests wait for something other than this
// node's capacity.
func (s *Scanner) Overloaded() bool {
	c := s.first.of
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cfg.Now() < c.overloadedUntil
}
