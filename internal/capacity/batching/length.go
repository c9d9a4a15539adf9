package batching

import "time"

const (
	// A cycle lasts waitsPerCycle usual waits for the CPU. A request has more than that on its way in any case.
	waitsPerCycle = 16
	// The usual wait rises by one part in riseShare after a longer one, and else falls by one part in
	// fallShare. So it settles where about a third of the waits are longer.
	riseShare, fallShare = 4, 8
	// shortestCycle is the least that is worth a timer.
	shortestCycle = 500 * time.Microsecond
	// leastWait keeps the estimate from falling so far that it would take long to rise again.
	leastWait = 10 * time.Microsecond
)

// cycleLength derives the length of a cycle from the waits for the CPU.
type cycleLength struct {
	longest time.Duration
	// usualWait follows a quantile of the waits. Unlike a mean, it ignores a single long pause.
	usualWait time.Duration
}

func newCycleLength(longest time.Duration) cycleLength {
	return cycleLength{longest: longest, usualWait: leastWait}
}

func (c *cycleLength) observe(wait time.Duration) {
	if wait > c.usualWait {
		c.usualWait = min(c.usualWait+c.usualWait/riseShare, max(2*c.longest/waitsPerCycle, leastWait))
	} else {
		c.usualWait = max(c.usualWait-c.usualWait/fallShare, leastWait)
	}
}

// get returns 0 while the server has CPU to spare.
func (c *cycleLength) get() time.Duration {
	length := min(waitsPerCycle*c.usualWait, c.longest)
	if length < shortestCycle {
		return 0
	}
	return length
}
