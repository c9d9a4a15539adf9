package planner

import (
	"slices"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// MaxForecast is about how many jobs a forecast lists at most.
	MaxForecast = 2000
	// maxStepsPerRange is enough to move each of seven replicas twice.
	maxStepsPerRange = 56
	// forecastWork bounds the ranges that a forecast visits, over all of its rounds.
	forecastWork = 400_000
)

// Forecast returns the jobs that would bring the cluster to rest, if no data changed meanwhile.
// It assumes that a split divides bytes as it does load, and lists both sides under the id of the whole.
func Forecast(c *Cluster) (jobs []*placementpb.PlacementJob) {
	model := *c
	model.Members, model.Ranges = slices.Clone(c.Members), slices.Clone(c.Ranges)
	for work := 0; len(jobs) < MaxForecast && work < forecastWork; work += max(len(model.Ranges), 1000) {
		jobs = append(jobs, model.finishChanges(MaxForecast-len(jobs))...)
		actions := newStep(&model, false).plan()
		if len(actions) == 0 {
			break
		}
		jobs = append(jobs, model.apply(actions)...)
	}
	return append(jobs, model.finishChanges(MaxForecast-len(jobs))...)
}

// finishChanges takes every step that Layout.Next asks for, as if copying took no time, and
// returns a job for each copy. It stops after about limit of them.
func (c *Cluster) finishChanges(limit int) (jobs []*placementpb.PlacementJob) {
	l := c.Layout()
	var changing []*Range
	for i := range c.Ranges {
		r := &c.Ranges[i]
		if l.Count(&r.Group, r.Load); !l.Steady(&r.Group) {
			changing = append(changing, r)
		}
	}
	var live []uint64
	for _, m := range c.Members {
		if m.Heard {
			live = append(live, m.NodeID)
		}
	}
	for _, r := range changing {
		if len(jobs) >= limit {
			break
		}
		if incoming, old := r.Desc.Move(); incoming.GetLearner() {
			jobs = append(jobs, r.job(placementpb.PlacementJob_KIND_MOVE, Order{old.NodeId, incoming.NodeId, incoming.Reason}))
		}
		r.CaughtUp = live
		for range maxStepsPerRange {
			incoming, _ := r.Desc.Move()
			r.Abort = r.Abort && incoming != nil
			change, _ := l.Next(r.Group)
			next, err := r.Desc.After(change)
			if change == nil || err != nil {
				break
			}
			l.Begin(&r.Group, change)
			if job := c.noteChange(l, r, change); job != nil {
				jobs = append(jobs, job)
			}
			r.Desc = next
		}
		r.Order, r.Abort = nil, false
	}
	return jobs
}

// noteChange updates the free space for a change of r, and returns its job if it needs one.
func (c *Cluster) noteChange(l Layout, r *Range, change *rangepb.ReplicaChange) *placementpb.PlacementJob {
	m := &c.Members[l.index[change.NodeId]]
	switch incoming, _ := r.Desc.Move(); change.Kind {
	case rangepb.ReplicaChange_KIND_ADD_LEARNER:
		m.Room, m.Excess = m.Room-r.Bytes, m.Excess+r.Bytes
		if change.Replaces == 0 {
			return r.job(placementpb.PlacementJob_KIND_RESIZE, Order{To: m.NodeID, Reason: rangepb.MoveReason_MOVE_REASON_REPLICA_TARGET})
		}
		return r.job(placementpb.PlacementJob_KIND_MOVE, Order{r.Desc.Replica(change.Replaces).NodeId, m.NodeID, change.Reason})
	case rangepb.ReplicaChange_KIND_REMOVE_LEARNER:
		m.Room, m.Excess = m.Room+r.Bytes, m.Excess-r.Bytes
		if incoming == nil {
			job := r.job(placementpb.PlacementJob_KIND_RESIZE, Order{From: m.NodeID, Reason: rangepb.MoveReason_MOVE_REASON_REPLICA_TARGET})
			job.RemainingBytes = 0
			return job
		}
	}
	return nil
}

func (r *Range) job(kind placementpb.PlacementJob_Kind, o Order) *placementpb.PlacementJob {
	return &placementpb.PlacementJob{
		Kind: kind, RangeId: r.Desc.RangeId, NodeId: o.From, TargetNodeId: o.To, Reason: o.Reason,
		RemainingBytes: uint64(r.Bytes), RemainingRanges: 1,
	}
}

// apply keeps the goals of a plan, orders its moves, and makes its splits and merges, for which it returns jobs.
// The keys of the descriptors are not kept up to date.
func (c *Cluster) apply(actions []Action) (jobs []*placementpb.PlacementJob) {
	reshaped := map[int]Action{}
	for i := range c.Ranges {
		c.Ranges[i].Goal = nil
	}
	for _, a := range actions {
		switch r := &c.Ranges[a.Range]; a.Kind {
		case KindGoal:
			r.Goal = a.Goal
		case placementpb.PlacementJob_KIND_MOVE:
			r.Order = &a.Order
		default:
			reshaped[a.Range] = a
			jobs = append(jobs, r.job(a.Kind, a.Order))
		}
	}
	if len(reshaped) == 0 {
		return jobs
	}
	ranges := make([]Range, 0, len(c.Ranges)+len(reshaped))
	for i := 0; i < len(c.Ranges); i++ {
		r := c.Ranges[i]
		switch reshaped[i].Kind {
		case placementpb.PlacementJob_KIND_SPLIT:
			left, share := r, load.LeftShare(reshaped[i].Parts)
			left.Bytes, left.Load, left.Overloaded, left.Calm = int64(share*float64(r.Bytes)), share*r.Load, false, 0
			r.Bytes, r.Load, r.Overloaded, r.Calm = r.Bytes-left.Bytes, r.Load-left.Load, false, 0
			if r.DividedAt = 0; reshaped[i].Parts > 0 {
				r.DividedAt = c.Now
			}
			ranges = append(ranges, left)
		case placementpb.PlacementJob_KIND_MERGE:
			i++
			y := &c.Ranges[i]
			r.Bytes, r.Load, r.Calm, r.MergeRequested = r.Bytes+y.Bytes, r.Load+y.Load, min(r.Calm, y.Calm), y.MergeRequested
		}
		ranges = append(ranges, r)
	}
	c.Ranges = ranges
	return jobs
}
