package sequencer

// relaxedCuts is the number of cuts per tick that a relaxed node gets at once. So isolated writes
// still reach it without delay.
const relaxedCuts = 4

// cutPace limits the cuts of a node on which nothing waits for them (R6).
type cutPace struct {
	relaxed bool
	// sent counts the node's cuts since the last tick.
	sent int
	// sparing is set while some member is short of CPU.
	sparing bool
}

// deferred reports whether the node's next cut waits for a tick. urgent is the number of the
// newest change to anything but R and m.
func (n *node) deferred(urgent uint64) bool {
	limit := relaxedCuts
	if n.scope.partial || n.pace.sparing {
		limit = 1 // there may be a hundred such nodes, or no CPU for more
	}
	return n.pace.relaxed && n.pace.sent >= limit && n.cut >= urgent
}

// tickCuts lets out the cuts that were deferred, and those that a node's scope has held back.
func (s *Sequencer) tickCuts() {
	s.changes.tick()
	for _, n := range s.sessions.order {
		s.tickScope(n)
		n.pace.sent, n.pace.sparing = 0, s.control.ShortOfCPU()
		s.changes.resume(n)
	}
}
