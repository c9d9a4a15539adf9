package node

import (
	"context"
	"sync"

	"go.uber.org/zap"
)

// leave hands over what others would wait for if this node stopped: the sequencer first, of
// whose next place all ranges must hear, then the ranges that this node leads. Clients feel
// an election of each, and no error. It returns when that is done, or nobody takes more: where
// too few nodes are left for a sequencer nothing is served, and none can lead.
func (n *Node) leave(ctx context.Context) {
	c := n.core
	if n.alone() || n.peering.others.few() || c.Err() != nil || c.Members.wasRemoved() {
		return
	}
	few := n.peering.others.becomeFew()
	left := make(chan struct{})
	defer c.Leave(func() { close(left) })()
	select {
	case <-left:
	case <-few:
	case <-ctx.Done():
	case <-c.Store.Failed():
	}
}

// Leave hands over the sequencer, and then the ranges that this node leads. It calls done when no
// other node takes more. After stop it begins nothing new.
func (c *Core) Leave(done func()) (stop func()) {
	var mu sync.Mutex
	stopped, stopRanges := false, func() {}
	leaveRanges := func() {
		mu.Lock()
		defer mu.Unlock()
		if stopped {
			return
		}
		stopRanges = c.Ranges.Leaders.Leave(func(kept int) {
			if kept > 0 {
				c.log.Warn("stopping without transferring leadership of some ranges", zap.Int("ranges", kept))
			}
			c.cfg.Router.After(0, done)
		})
	}
	c.Placement.Transfer(0, func(err error) {
		if err != nil {
			c.log.Warn("stopping without transferring the sequencer", zap.Error(err))
		}
		c.cfg.Router.After(0, leaveRanges) // not under the sequencer's lock
	})
	return func() {
		mu.Lock()
		defer mu.Unlock()
		stopped = true
		stopRanges()
	}
}
