package control

import (
	"slices"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file has the operators' requests to scatter ranges, to split one by its load, and to explain one.

// ruleOnScatter gives the ranges of a span goals, until none would even them out further. A poll is the same request.
func (o *Operator) ruleOnScatter(r *placementpb.PlacementRequest, found *findings) ruling {
	if found == nil {
		return ruling{survey: func(s *snapshot) findings { return surveyScatter(s, rangepb.Span{Start: r.Start, End: r.End}) }}
	}
	if found.obstacle != "" {
		return ruling{outcome: outcomeImpossible, message: found.obstacle}
	}
	for _, planned := range found.goals {
		if x := o.table.get(planned.rangeID); x != nil {
			row := o.table.edit(x)
			row.goal, row.pinnedUntil = planned.goal, o.view.now+pinFor
		}
	}
	if len(found.jobs) == 0 {
		return ruling{}
	}
	return ruling{changed: len(found.goals) > 0, outcome: outcomePending, job: found.jobs[0]}
}

// plannedGoal is the goal of a range.
type plannedGoal struct {
	rangeID uint64
	goal    *planner.Goal
}

// surveyScatter finds the job of scattering a span, and new goals if it has none left.
func surveyScatter(s *snapshot, span rangepb.Span) (found findings) {
	first := slices.IndexFunc(s.ranges, func(x *rangeState) bool { return span.Covers(x.Desc.Span()) })
	if first < 0 {
		return findings{obstacle: "no range lies wholly in that span"}
	}
	job := &placementpb.PlacementJob{Kind: placementpb.PlacementJob_KIND_REBALANCE, Reason: reasonRequested}
	remains := func(x *rangeState, goal *planner.Goal) {
		job.RemainingRanges++
		job.RemainingBytes += s.bytesToGoal(x, goal)
	}
	end := first
	for ; end < len(s.ranges) && span.Covers(s.ranges[end].Desc.Span()); end++ {
		x := s.ranges[end]
		if !s.layout.AllHeard(x.Desc) {
			return findings{obstacle: "a node that holds one of the ranges is down; start, drain or remove it"}
		}
		if x.goal.IsRequested() || s.moveJob(x) != nil || !x.figures.sized {
			remains(x, x.goal)
		}
	}
	if job.RemainingRanges == 0 {
		for _, a := range planner.Scatter(s.cluster(false), first, end) {
			found.goals = append(found.goals, plannedGoal{s.ranges[a.Range].id(), a.Goal})
			remains(s.ranges[a.Range], a.Goal)
		}
	}
	if job.RemainingRanges > 0 {
		found.jobs = jobList{job}
	}
	return found
}

// ruleOnSplitByLoad has a replica look for the key that halves a range's load. The boundary counts as the operator's.
func (o *Operator) ruleOnSplitByLoad(r *placementpb.PlacementRequest) ruling {
	x := o.table.get(r.RangeId)
	switch {
	case x == nil:
		return noSuchRange(r.RangeId)
	case x.Desc.Epoch != r.Epoch:
		return ruling{}
	case o.view.obstacle(x.rangeState) != "":
		return rejection(outcomeImpossible, "range %d %s", x.id(), o.view.obstacle(x.rangeState))
	case x.figures.indivisible.reason != placementpb.Indivisible_INDIVISIBLE_UNSPECIFIED:
		return rejection(outcomeImpossible, "no boundary halves the load of range %d, because %s", x.id(), indivisibleBecause[x.figures.indivisible.reason])
	case !r.Poll:
		o.table.edit(x).splitOrders = splitOrders{}
	case (x.indivisible() || x.figures.writes == 0 && len(x.figures.reads) == 0) && o.view.now >= x.splitOrders.again:
		o.table.edit(x).splitOrders = splitOrders{}
		return rejection(outcomeImpossible, "range %d has too few requests to show where its load is halved; split it by size, or at a key", x.id())
	}
	if o.view.now >= x.splitOrders.again {
		o.scheduler.orderSplit(x, planner.Split{Share: 0.5, ByLoad: true})
		o.table.edit(x).splitOrders.requested = true
	}
	return pending(&placementpb.PlacementJob{Kind: placementpb.PlacementJob_KIND_SPLIT, RangeId: x.id(), Reason: reasonRequested, RemainingRanges: 1})
}

var indivisibleBecause = map[placementpb.Indivisible]string{
	placementpb.Indivisible_INDIVISIBLE_HOT_KEY:         "one key has most of it; `hawser top` shows the key",
	placementpb.Indivisible_INDIVISIBLE_SEQUENTIAL_KEYS: "its keys are used in order, so the load moves past every boundary",
	placementpb.Indivisible_INDIVISIBLE_TRANSACTIONS:    "its transactions span the keys",
}

// explain says what the planner does with a range, and why.
func explain(s *snapshot, rangeID uint64, result *placementpb.PlacementResult) {
	i := slices.IndexFunc(s.ranges, func(x *rangeState) bool { return x.id() == rangeID })
	if i < 0 {
		v := noSuchRange(rangeID)
		result.Outcome, result.Message = v.outcome, v.message
		return
	}
	if job := s.moveJob(s.ranges[i]); job != nil {
		result.Explanations = []string{"It is moving from node " + s.label(job.NodeId) + " to node " + s.label(job.TargetNodeId) + ", because " + job.Detail + "."}
	}
	result.Explanations = append(result.Explanations, planner.Explain(s.cluster(s.rebalancing()), i)...)
}
