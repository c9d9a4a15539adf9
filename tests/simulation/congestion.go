package simulation

import "time"

// The simulated network has no bandwidth. So some worlds only tell their nodes that links are full, and
// flow control and admission then hold requests across splits, transfers and stops.

// congested is node.Peers.Congested. It holds for three seconds in four while faults are played.
func (n *simNode) congested() bool {
	w := n.w
	return w.playing && w.opt.thresholds != nil && w.opt.thresholds.fullLinks && (int(w.time.now/time.Second)+n.index)%4 != 0
}

// sendDelay is node.Peers.SendDelay. Each queue grows for a while, and then empties at once.
func (n *simNode) sendDelay(to uint64) time.Duration {
	const period = 150 * time.Millisecond
	return (n.w.time.now + time.Duration(to%3)*10*time.Millisecond) % period
}
