package node

import "time"

// leaseTick is the resolution of the lease clock. It is not the heartbeat interval: a long one
// would delay expiry, and with a short one a busy node drops ticks and the clock runs slow.
const leaseTick = 100 * time.Millisecond

func (n *Node) tickLeases() {
	t := time.NewTicker(leaseTick)
	defer t.Stop()
	for {
		select {
		case <-n.stopping:
			return
		case <-t.C:
			n.core.Placement.TickLeases()
		}
	}
}
