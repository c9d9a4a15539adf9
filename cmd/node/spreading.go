package node

import (
	"context"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/remote"
	"github.com/hawser-kv/hawser/range/stats"
)

// answerTimeout is how long nodes are waited for that are asked how busy they are.
const answerTimeout = 2 * time.Second

// balancer moves the leaders of ranges. On the sequencer's node it follows the plan, and on a
// node that is unfit to lead it gives them away. Its steps run one at a time on the core's clock.
type balancer struct {
	c   *Core
	cfg planner.Config
	// moved hears the result of each move of the plan. May be nil.
	moved func(error)

	mu      sync.Mutex // held during a step
	stopped bool
	// plan is nil while another node has the sequencer. now is the sum of the pauses so far.
	plan *planner.Leaders
	now  time.Time
	// looks counts the checks whether this node is fit to lead.
	looks uint64
	// usage is the node's at the start of the current measurement of its utilization.
	usage stats.Usage
}

// BalanceLeaders starts to move leaders. moved, which may be nil, hears the result of each move
// that evens out the nodes. stop waits for the step in progress.
func (c *Core) BalanceLeaders(moved func(error)) (stop func()) {
	b := &balancer{c: c, cfg: c.cfg.Leaders, moved: moved, now: time.Unix(0, 0)}
	b.cfg.EnsureDefaults()
	b.spreadAfter(b.cfg.Interval)
	b.after(roomInterval, b.shed)
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.stopped = true
	}
}

// spreadLeaders runs the balancer until the node stops.
func (n *Node) spreadLeaders() {
	defer n.core.BalanceLeaders(nil)()
	<-n.stopping
}

// after schedules a step.
func (b *balancer) after(d time.Duration, step func()) {
	b.c.cfg.Router.After(d, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		if !b.stopped {
			step()
		}
	})
}

// withLoads runs a step with the loads of the nodes that answer.
func (b *balancer) withLoads(step func(nodeLoads)) {
	b.c.askLoads(answerTimeout, func(loads nodeLoads) { b.after(0, func() { step(loads) }) })
}

func (b *balancer) spreadAfter(d time.Duration) {
	b.now = b.now.Add(d)
	b.after(d, b.spread)
}

// spread makes the next move of the plan, if there is one.
func (b *balancer) spread() {
	c := b.c
	if c.Meta.Leader() != c.NodeID || c.Ranges.Leaders.Leaving() {
		b.plan = nil
		b.spreadAfter(b.cfg.Interval)
		return
	}
	if b.plan == nil {
		b.plan = planner.NewLeaders(b.cfg)
	}
	if usage := (&monitoredNode{c: c}).Usage(); usage.Elapsed == 0 || usage.Elapsed-b.usage.Elapsed >= b.cfg.Interval/2 {
		b.plan.ObserveSequencer(b.now, c.NodeID, usage.PercentSince(b.usage))
		b.usage = usage
	}
	b.withLoads(func(loads nodeLoads) {
		// In any order. To the plan, a node returns when it has caught up.
		for _, load := range loads {
			load.Leaving = load.Leaving || load.CatchingUp
		}
		if m, ok := b.plan.Observe(b.now, loads, c.replicasOf); ok {
			b.move(m)
		} else {
			b.spreadAfter(b.cfg.Interval)
		}
	})
}

// move carries out a move, or gives it up when it takes too long.
func (b *balancer) move(m planner.Move) {
	c, ended := b.c, false
	end := func(err error) {
		if ended {
			return
		}
		ended = true
		c.log.Debug("moving a range leader",
			zap.Uint64("range", m.RangeID), zap.Stringer("from", placementpb.NodeID(m.From)), zap.Stringer("to", placementpb.NodeID(m.To)), zap.Error(err))
		if err != nil {
			b.plan.Kept(m)
		}
		if b.moved != nil {
			b.moved(err)
		}
		b.spreadAfter(b.cfg.Pause)
	}
	cancel := remote.Leaders{Ranges: c.Cluster.Ranges}.StartTransfer(m.RangeID, m.To, func(err error) { b.after(0, func() { end(err) }) })
	b.after(answerTimeout+2*c.cfg.electionTimeout(), func() {
		cancel()
		end(context.DeadlineExceeded)
	})
}

// shed has other nodes lead while this one is short of something, or its disk stands still.
func (b *balancer) shed() {
	b.looks++
	if !unfitToLead(b.c) {
		b.c.takers.loads.Store(nil)
		b.after(roomInterval, b.shed)
		return
	}
	b.withLoads(func(loads nodeLoads) {
		b.c.takers.loads.Store(&loads)
		b.c.giveTo(loads, b.looks)
		b.after(roomInterval, b.shed)
	})
}

// replicasOf returns the replicas of a range, none if it is not known here.
func (c *Core) replicasOf(rangeID uint64) []*rangepb.Replica {
	return c.Cluster.Descriptor(rangeID).Voters()
}
