package planner

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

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

// Forecast returns the jobs that would bring the cluster to rest if no data changed meanwhile, and the cluster after them.
// It assumes that a split divides bytes as it does load, and lists both sides under the id of the whole.
func Forecast(c *Cluster) (jobs []*placementpb.PlacementJob, after *Cluster) {
	model := *c
	model.Members, model.Ranges = slices.Clone(c.Members), slices.Clone(c.Ranges)
	for i := range model.Ranges {
		r := &model.Ranges[i]
		r.Uncut, r.SplitOrdered, r.Fresh = false, false, false
		r.EvenlyLoaded = true // Nobody knows where a trim would cut.
	}
	for work := 0; len(jobs) < MaxForecast && work < forecastWork; work += max(len(model.Ranges), 1000) {
		actions := newStep(&model, false).plan()
		before := len(jobs)
		jobs = append(jobs, model.apply(actions)...)
		jobs = append(jobs, model.finishChanges(MaxForecast-len(jobs))...)
		if len(jobs) == before {
			break
		}
	}
	// The copies that must be made are made in any case, although they are not listed.
	for i := range model.Ranges {
		model.Ranges[i].Goal = nil
	}
	model.finishChanges(len(model.Ranges) * placementpb.MaxReplicas)
	return jobs, &model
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
			jobs = append(jobs, r.job(placementpb.PlacementJob_KIND_MOVE, old.NodeId, incoming.NodeId, Cause{Reason: incoming.Reason}))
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
	resize := Cause{Reason: rangepb.MoveReason_MOVE_REASON_REPLICA_TARGET}
	switch incoming, _ := r.Desc.Move(); change.Kind {
	case rangepb.ReplicaChange_KIND_ADD_LEARNER:
		m.Room, m.Excess = m.Room-r.Bytes, m.Excess+r.Bytes
		if change.Replaces == 0 {
			return r.job(placementpb.PlacementJob_KIND_RESIZE, 0, m.NodeID, resize)
		}
		cause := Cause{Reason: change.Reason}
		if r.Order != nil && r.Order.Reason == change.Reason {
			cause = r.Order.Cause
		}
		return r.job(placementpb.PlacementJob_KIND_MOVE, r.Desc.Replica(change.Replaces).NodeId, m.NodeID, cause)
	case rangepb.ReplicaChange_KIND_REMOVE_LEARNER:
		m.Room, m.Excess = m.Room+r.Bytes, m.Excess-r.Bytes
		if incoming == nil {
			job := r.job(placementpb.PlacementJob_KIND_RESIZE, m.NodeID, 0, resize)
			job.RemainingBytes = 0
			return job
		}
	}
	return nil
}

func (r *Range) job(kind placementpb.PlacementJob_Kind, from, to uint64, cause Cause) *placementpb.PlacementJob {
	return &placementpb.PlacementJob{
		Kind: kind, RangeId: r.Desc.RangeId, NodeId: from, TargetNodeId: to, Reason: cause.Reason, Detail: cause.Detail,
		RemainingBytes: uint64(r.Bytes), RemainingRanges: 1,
	}
}

// apply keeps the goals of a plan, orders its moves, and makes its splits and merges, for which it returns jobs.
func (c *Cluster) apply(actions []Action) (jobs []*placementpb.PlacementJob) {
	reshaped := map[int]Action{}
	for _, a := range actions {
		switch r := &c.Ranges[a.Range]; a.Kind {
		case KindGoal:
			r.Goal = a.Goal
			if a.Goal.IsByLoad() {
				r.BytesAtSpread = r.Bytes
			}
		case KindAbandon:
			r.Order, r.Abort = nil, true
		case placementpb.PlacementJob_KIND_MOVE:
			r.Order = &a.Order
		default:
			reshaped[a.Range] = a
			jobs = append(jobs, r.job(a.Kind, 0, 0, a.Cause))
		}
	}
	if len(reshaped) == 0 {
		return jobs
	}
	ranges := make([]Range, 0, len(c.Ranges)+len(reshaped))
	for i := 0; i < len(c.Ranges); i++ {
		r := c.Ranges[i]
		switch a := reshaped[i]; a.Kind {
		case placementpb.PlacementJob_KIND_SPLIT:
			var left Range
			left, r = r.Cut(a.Split, cmp.Or(a.Split.Share, 0.5))
			ranges = append(ranges, left)
		case placementpb.PlacementJob_KIND_MERGE:
			i++
			y := &c.Ranges[i]
			r.Bytes, r.Load, r.Calm, r.MergeRequested = r.Bytes+y.Bytes, r.Load+y.Load, min(r.Calm, y.Calm), y.MergeRequested
			r.Desc = proto.CloneOf(r.Desc)
			r.Desc.End = y.Desc.End
		}
		ranges = append(ranges, r)
	}
	c.Ranges = ranges
	return jobs
}

// Cut splits a range on paper, and gives the left side a share of its bytes and load. Unless the split has a key, both sides keep the end,
// and the right one starts just above the left.
func (r Range) Cut(split Split, share float64) (left, right Range) {
	r.Overloaded, r.Refused, r.Calm = false, false, 0
	left, right = r, r
	left.Bytes, left.Load, left.MergeRequested = int64(share*float64(r.Bytes)), share*r.Load, false
	right.Bytes, right.Load, right.Divided, right.StartPinned = r.Bytes-left.Bytes, r.Load-left.Load, split.Divides, false
	left.Goal, right.Goal = r.Goal.Divide(split)
	left.Desc, right.Desc = proto.CloneOf(r.Desc), proto.CloneOf(r.Desc)
	right.Desc.Start, right.Desc.AutomaticStart = append(right.Desc.Start, 0), true
	if split.Key != nil {
		left.Desc.End, right.Desc.Start = split.Key, split.Key
	}
	return left, right
}
