package admission

import "time"

// overloadPeriod is how long a node counts as overloaded after a rejection. It spans the gaps
// between rejections, in which clients back off and queues fill again.
const overloadPeriod = 10 * time.Second

// countRejection marks the node as overloaded. Reserve does not call it: its requests wait for
// something other than this node's capacity, such as a range without a quorum.
func (c *Controller) countRejection(l *lane, now time.Duration) {
	l.stats.Rejected++
	c.overloadedUntil = now + overloadPeriod
}

// Overloaded reports whether the node has recently rejected a request of any client.
func (s *Scanner) Overloaded() bool {
	c := s.first.of
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cfg.Now() < c.overloadedUntil
}
