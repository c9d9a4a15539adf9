package compactor

// grace is the time that watchers get to read events which came into the history late.
type grace struct {
	// now counts ticks, and end is the tick at which the newest grace period ends.
	now, end int64
	// next is the revision of the compaction that became ready last, and begin the tick from
	// which it may run. Later periods and requests change neither, so they cannot starve it.
	next, begin int64
}

// BeginGrace says that events of an old revision are about to become readable. A compaction
// that becomes ready in the next Config.GraceTicks waits until those have passed, unless
// somebody waits for it (WhenRemoved) or room is short. Call it before Config.Complete rises.
func (c *Compactor) BeginGrace() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.grace.end = c.mu.grace.now + int64(c.cfg.GraceTicks)
}

// Tick passes one tick, and has a compaction that waits look whether it can go on.
func (c *Compactor) Tick() {
	c.mu.Lock()
	c.mu.grace.now++
	c.mu.Unlock()
	if c.Waiting() {
		c.Kick()
	}
}

// due returns the revision above forgotten, wanted at most, whose compaction may begin now.
func (c *Compactor) due(forgotten, wanted int64) (revision int64, ok bool) {
	complete := c.cfg.Complete()
	c.mu.Lock()
	g := &c.mu.grace
	if g.next <= forgotten && wanted <= complete {
		g.next, g.begin = wanted, g.end
	}
	revision, over := g.next, g.now >= g.begin
	c.mu.Unlock()
	return revision, forgotten < revision && revision <= complete && (over || c.urgent())
}
