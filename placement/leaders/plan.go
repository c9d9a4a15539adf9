package leaders

import (
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// busyLooks is how many looks take the place of one while a node is busy.
const busyLooks = 5

// followPlan makes the planner's moves one at a time, while this node has the sequencer.
func (b *Balancer) followPlan(t *background.Task) {
	var plan *planner.Leaders
	// The plan's time is the sum of the pauses, so a slow survey does not count as calm.
	now := time.Unix(0, 0)
	for pause := b.Plan.Interval; t.Sleep(t.OnGrid(pause)); {
		now, pause = now.Add(pause), b.Plan.Interval
		if b.Sequencer() != b.NodeID || b.Local.Leaving() {
			plan = nil
			continue
		}
		if plan == nil {
			plan = planner.NewLeaders(b.Plan, b.Copying)
		}
		plan.GatherOnlyFast(b.FastOn())
		loads, ok := b.Survey.await(t)
		if !ok {
			return
		}
		// To the plan, a node returns when it has caught up.
		for _, n := range loads {
			n.Leaving = n.Leaving || n.CatchingUp
		}
		percent := b.busiest(loads)
		plan.ObserveSequencer(now, b.NodeID, percent)
		if percent >= b.Plan.BusyPercent {
			pause /= busyLooks
		}
		m, ok := plan.Observe(now, loads, b.Voters)
		if !ok {
			continue
		}
		err := b.move(t, m)
		if t.Stopped() {
			return
		}
		if err != nil {
			plan.Kept(m)
		}
		pause = b.Plan.Pause
	}
}

// busiest returns the highest utilization among this node and those that lead.
func (b *Balancer) busiest(loads Loads) (percent int) {
	for id, n := range loads {
		if len(n.Leads) > 0 || id == b.NodeID {
			percent = max(percent, load.LeaderPeakOf(n.Utilization).Percent)
		}
	}
	return percent
}

// move carries out a move, or gives it up when it takes too long.
func (b *Balancer) move(t *background.Task, m planner.Move) error {
	err := background.AwaitErr(t, surveyTimeout+2*b.ElectionTimeout, func(done func(error)) func() {
		return b.Transfer(m.RangeID, m.To, done)
	})
	b.Logger.Debug("moving a range leader",
		zap.Uint64("range", m.RangeID), zap.Stringer("from", placementpb.NodeID(m.From)), zap.Stringer("to", placementpb.NodeID(m.To)), zap.Error(err))
	if err == nil {
		b.moves.Add(1)
	}
	return err
}
