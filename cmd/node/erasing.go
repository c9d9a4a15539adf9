package node

import (
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/host"
)

// wireEraser connects the eraser of removed replicas to the proxy and the background work.
func (c *Core) wireEraser() {
	c.Statistics.Corrupt = c.Ranges.Eraser.Corrupt
	c.Ranges.Eraser.Connect(host.EraserConfig{
		Directory: func() host.Directory {
			if dir := c.Router.Directory(); dir != nil {
				return dir
			}
			return nil
		},
		Confirm: func(done func(bool)) {
			c.Client.Query(placementpb.Unchecked, nil, func(a *placementpb.QueryAnswer, err error) { done(err == nil && !a.Refused) })
		},
		HasData: func(node uint64, d *rangepb.RangeDescriptor, done func(bool)) {
			c.Cluster.Ranges.HasData(node, d.RangeId, done)
		},
		Nudge: c.Cluster.Ranges.Nudge, Withdraw: c.Cluster.Feeds.Withdraw, Erased: c.replicaErased,
		Leaving: func() bool {
			return c.Members.wasRemoved() || c.Members.List().Get(c.NodeID).GetRole().Leaving()
		},
	})
}

func (c *Core) replicaErased(id uint64, wasCorrupt bool) {
	if c.peers.Forget != nil {
		c.peers.Forget(id)
	}
	if wasCorrupt {
		c.Cluster.repaired.Add(1)
		// A blocked deletion may have gone with it.
		c.Watch.HistoryGrew()
		c.Remote.HistoryGrew()
	}
	c.Compactor.Kick()
}
