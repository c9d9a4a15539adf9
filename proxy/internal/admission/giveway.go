package admission

// giveWayDivisor divides the lowest limit and the slack of every window while the node gives way.
const giveWayDivisor = 8

// GiveWay says whether other servers' requests to this node's sequencer go before its own clients. These
// then keep their throughput while they see almost no queue, and are the first to back off when they do.
func (c *Controller) GiveWay(on bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.givingWay == on {
		return
	}
	c.givingWay = on
	for i := range c.lanes {
		w := &c.lanes[i].window
		fixed := w.slack == 0
		if w.windowBounds = w.usual; on {
			w.lowest, w.slack = w.lowest/giveWayDivisor, w.slack/giveWayDivisor
		}
		if fixed || w.limit < w.lowest {
			w.limit = w.lowest
		}
	}
}
