package leaders

import (
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// busyLooks is how many looks take the place of one while a node is busy.
const busyLooks = 5

// followPlan makes the moves of the pools' plans one at a time, while this node has the sequencer.
func (b *Balancer) followPlan(t *background.Task) {
	all := plans{}
	// The plans' time is the sum of the pauses, so a slow survey does not count as calm.
	now := time.Unix(0, 0)
	for pause := b.Plan.Interval; t.Sleep(t.OnGrid(pause)); {
		now, pause = now.Add(pause), b.Plan.Interval
		if b.Sequencer() != b.NodeID || b.Local.Leaving() {
			clear(all)
			continue
		}
		loads, ok := b.Survey.await(t)
		if !ok {
			return
		}
		moves, busy := b.look(all, now, loads)
		if busy {
			pause /= busyLooks
		}
		for _, m := range moves {
			err := b.move(t, m.Move)
			if t.Stopped() {
				return
			}
			if err != nil {
				m.plan.Kept(m.Move)
			}
			pause = b.Plan.Pause
		}
	}
}

// move carries out a move, or gives it up when it takes too long.
func (b *Balancer) move(t *background.Task, m planner.Move) error {
	err := background.AwaitErr(t, b.transferTimeout(), func(done func(error)) func() {
		return b.Transfer(m.RangeID, m.To, done)
	})
	b.Logger.Debug("moving a range leader",
		zap.Uint64("range", m.RangeID), zap.Stringer("from", placementpb.NodeID(m.From)), zap.Stringer("to", placementpb.NodeID(m.To)), zap.Error(err))
	if err == nil {
		b.moves.Add(1)
	}
	return err
}
