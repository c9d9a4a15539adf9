package node

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/remote"
)

// answerTimeout is how long nodes are waited for that are asked how busy they are.
const answerTimeout = 2 * time.Second

// spreadLeaders has the nodes lead about as many ranges each. The node that has the
// sequencer does it for all.
func (n *Node) spreadLeaders() {
	c, ctx := n.core, n.peering.ctx
	cfg := c.cfg.Leaders
	cfg.EnsureDefaults()
	t := time.NewTimer(cfg.Interval)
	defer t.Stop()
	var plan *planner.Leaders // nil while another node has the sequencer
	for {
		select {
		case <-n.stopping:
			return
		case now := <-t.C:
			t.Reset(cfg.Interval)
			if c.Meta.Leader() != c.NodeID || c.Ranges.Leaders.Leaving() {
				plan = nil
				continue
			}
			if plan == nil {
				plan = planner.NewLeaders(cfg)
			}
			asking, answered := context.WithTimeout(ctx, answerTimeout)
			loads := c.NodeLoads(asking)
			answered()
			m, ok := plan.Observe(now, loads, c.replicasOf)
			if !ok {
				continue
			}
			if err := n.moveLeader(ctx, m); err != nil {
				plan.Kept(m)
			}
			t.Reset(cfg.Pause)
		}
	}
}

// replicasOf returns the replicas of a range, none if it is not known here.
func (c *Core) replicasOf(rangeID uint64) []*rangepb.Replica {
	if d := c.Router.Directory(); d != nil {
		return d.ByID(rangeID).Voters()
	}
	return nil
}

// moveLeader carries out a move.
func (n *Node) moveLeader(ctx context.Context, m planner.Move) error {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout+2*n.cfg.ElectionTimeout)
	defer cancel()
	err := remote.Leaders{Ranges: n.core.Cluster.Ranges}.Transfer(ctx, m.RangeID, m.To)
	n.log.Debug("a leader is moved so that the nodes lead about as many ranges each",
		zap.Uint64("range", m.RangeID), zap.Stringer("from", placementpb.NodeID(m.From)), zap.Stringer("to", placementpb.NodeID(m.To)), zap.Error(err))
	return err
}
