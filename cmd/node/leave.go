package node

import (
	"context"

	"go.uber.org/zap"
)

// leave hands over what others would wait for if this node stopped: the sequencer first, of
// whose next place all ranges must hear, then the ranges that this node leads. Clients feel
// an election of each, and no error. It returns when that is done, or nobody takes more: where
// too few nodes are left for a sequencer nothing is served, and none can lead.
func (n *Node) leave(ctx context.Context) {
	c := n.core
	if n.alone() || n.peering.others.few() || c.Err() != nil {
		return
	}
	few := n.peering.others.becomeFew()
	gone := make(chan error, 1)
	c.Placement.Transfer(0, func(err error) { gone <- err })
	select {
	case err := <-gone:
		if err != nil {
			n.log.Warn("stopping without transferring the sequencer", zap.Error(err))
		}
	case <-few:
		return
	case <-ctx.Done():
		return
	case <-c.Store.Failed():
		return
	}
	left := make(chan int, 1)
	defer c.Ranges.Leaders.Leave(func(kept int) { left <- kept })()
	select {
	case kept := <-left:
		if kept > 0 {
			n.log.Warn("stopping without transferring leadership of some ranges", zap.Int("ranges", kept))
		}
	case <-few:
	case <-ctx.Done():
	case <-c.Store.Failed():
	}
}
