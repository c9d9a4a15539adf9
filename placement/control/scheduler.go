package control

import (
	"slices"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// A step visits every range, so the pause after it grows with their number. It is shorter
	// while there is work.
	minPlanPause         = planner.Second / 2
	idlePausePerThousand = planner.Second / 2
	busyPausePerThousand = planner.Second / 20

	// An order to split is repeated after a pause that doubles from firstSplitPause, because a
	// range with one huge key cannot be split at all.
	firstSplitPause = 3 * planner.Second
	maxSplitOrders  = 8
	// maxLoadSplitOrders ends the doubling sooner, because a load changes faster than a size. The move of a
	// hot range waits for as many, since a few large requests take that long to show a boundary.
	maxLoadSplitOrders = 3
	// patientSplitOrders is how many orders a rebalance waits for.
	patientSplitOrders = 2
	// A copy waits for patientCutOrders orders to cut its range, which then counts as uncuttable for uncuttableFor.
	patientCutOrders, uncuttableFor = 3, 10 * planner.Minute
)

// scheduler has the planner run on snapshots, and starts what is still valid of each plan.
type scheduler struct {
	*Controller

	// last and next are the times of steps. urgent skips the pause.
	last, next planner.Millis
	urgent     bool
	// forecastAt is when the last forecast of a rebalance was queued. forecasting: it is not done.
	forecastAt  planner.Millis
	forecasting bool
}

// plan is the result of a step.
type plan struct {
	actions []planner.Action
	// pursuing: some range had a goal.
	pursuing bool
	// unfinished: a rebalance has something to wait for. stoppedBy is why it must end.
	unfinished bool
	stoppedBy  string
}

func (p *scheduler) due() bool {
	return (p.urgent || p.view.now >= p.next) && p.reconciler.counted() && p.view.current()
}

func (p *scheduler) begin() work {
	p.urgent = false
	return work{abandon: func() { p.urgent = true }, run: func(s *snapshot) func() {
		result := planOn(s)
		return func() { p.finish(s, result) }
	}}
}

// planFor runs the planner.
func planFor(c *planner.Cluster) plan {
	return plan{actions: planner.Plan(c), pursuing: slices.ContainsFunc(c.Ranges, func(r planner.Range) bool { return r.Goal != nil })}
}

func planOn(s *snapshot) plan {
	if !s.rebalancing() {
		return planFor(s.cluster(false))
	}
	obstacle := rebalanceObstacle(s)
	if obstacle != "" && s.settings().GetPlannerOff() {
		// While the rebalance waited it would override that setting, and the outage would in
		// time start repairs.
		return plan{stoppedBy: obstacle}
	}
	c := s.cluster(true)
	// Nothing moves to a member before it has reported its space.
	unfinished := obstacle != "" || slices.ContainsFunc(c.Members, func(m planner.Member) bool { return m.Heard && m.Role.Votes() && m.Unreported })
	for i := range c.Ranges {
		r := &c.Ranges[i]
		splitting := r.SplitOrdered && s.ranges[i].splitOrders.count <= patientSplitOrders
		unfinished = unfinished || r.Merging || splitting || !r.Measured && s.layout.AllHeard(r.Desc)
	}
	result := planFor(c)
	result.unfinished = unfinished
	return result
}

// finish discards the whole plan if the members or the settings have changed, and otherwise each
// action whose own premises have.
func (p *scheduler) finish(s *snapshot, result plan) {
	v, r := p.view, &p.reconciler
	if !v.unchangedSince(s) {
		p.urgent = true
		return
	}
	if result.stoppedBy != "" {
		v.setRebalance(rebalance{outcome: outcomeImpossible, stoppedBy: result.stoppedBy})
		p.urgent, r.changed = true, true
		return
	}
	// Starting an action edits ranges, so all are checked first.
	for _, a := range slices.DeleteFunc(slices.Clone(result.actions), func(a planner.Action) bool { return !p.valid(s, a) }) {
		p.start(p.table.get(s.ranges[a.Range].id()), a)
	}
	busy := len(result.actions) > 0 || result.pursuing || len(r.active) > 0 || len(r.queue) > 0
	if v.rebalancing() {
		p.followRebalance(busy || result.unfinished || r.stale)
	}
	pause := idlePausePerThousand
	if busy || v.rebalancing() {
		pause = busyPausePerThousand
	}
	p.last, p.next = v.now, v.now+max(minPlanPause, pause*planner.Millis(len(s.ranges))/1000)
	// Space may have become free for a replica that has had nowhere to go.
	r.stale = r.stale || r.stranded
}

// valid reports whether the ranges that an action rests on are as the planner saw them, and
// whether a move's destination still has space.
func (p *scheduler) valid(s *snapshot, a planner.Action) bool {
	first, last := a.Range, a.Range
	switch {
	case a.Kind == planner.KindGoal: // It holds for as long as the span does.
		x, then := p.table.get(s.ranges[a.Range].id()), s.ranges[a.Range]
		return x != nil && x.Desc.Epoch == then.Desc.Epoch && x.goal == then.goal
	case a.Kind == placementpb.PlacementJob_KIND_MERGE:
		last++
	case a.Reason == rangepb.MoveReason_MOVE_REASON_MERGE: // towards either neighbour
		first, last = max(first-1, 0), min(last+1, len(s.ranges)-1)
	}
	if slices.ContainsFunc(s.ranges[first:last+1], p.table.edited) {
		return false
	}
	return a.Kind != placementpb.PlacementJob_KIND_MOVE || p.view.stores[a.To].space().Room >= p.table.get(s.ranges[a.Range].id()).figures.bytes
}

// start begins an action. A range whose move is abandoned gets a new chance to split.
func (p *scheduler) start(x *rangeEntry, a planner.Action) {
	switch a.Kind {
	case placementpb.PlacementJob_KIND_SPLIT:
		p.orderSplit(x, a.Split)
		if x.splitOrders.count == 1 { // Later orders repeat the first.
			p.view.announce(a.Kind, x.id(), a.Order)
		}
	case planner.KindGoal:
		row := p.table.edit(x)
		row.goal = a.Goal
		if a.Goal.IsByLoad() {
			row.bytesAtSpread = row.figures.bytes
		}
	case placementpb.PlacementJob_KIND_MERGE:
		if p.host.StartMerge(x.id()) {
			p.view.announce(a.Kind, x.id(), a.Order)
		}
	case placementpb.PlacementJob_KIND_MOVE:
		p.table.edit(x).loadAtMove = a.Load
		p.reconciler.orderMove(x, a.Order)
	case planner.KindAbandon:
		p.table.edit(x).splitOrders = splitOrders{}
		p.reconciler.abandonMove(x)
	}
}

// orderSplit has a live voter of a range choose a boundary.
func (p *scheduler) orderSplit(x *rangeEntry, split planner.Split) {
	var live []uint64
	for _, replica := range x.Desc.Voters() {
		if p.view.member(replica.NodeId).Heard {
			live = append(live, replica.NodeId)
		}
	}
	// An unfit member may be waiting for the very snapshot that brings it the range.
	if fit := slices.DeleteFunc(slices.Clone(live), func(id uint64) bool { return p.view.member(id).Unfit }); len(fit) > 0 {
		live = fit
	}
	order := &placementpb.SplitOrder{
		RangeId: x.id(), Key: split.Key, LeftShare: float32(split.Share), ByLoad: split.ByLoad, KeepTransactions: split.KeepTransactions, Trim: split.Trim,
	}
	if !p.host.OrderSplit(order, live) {
		return
	}
	o := &p.table.edit(x).splitOrders
	switch {
	case split.ByLoad != o.last.ByLoad || split.Trim != o.last.Trim || split.Key != nil:
		o.count = 0 // A given key fails only while the range is busy.
	case !split.ByLoad:
	case p.view.now > o.again+loadMemory: // the earlier orders were for another load
		o.count = 0
	default:
		o.count = min(o.count, maxLoadSplitOrders)
	}
	o.count, o.again = min(o.count+1, maxSplitOrders), p.view.now+firstSplitPause<<o.count
	o.last, o.requested = split, false
}

// followRebalance ends a rebalance when nothing is left to do, or has what is left estimated.
// A forecast takes as long as many steps, so it is a task of its own.
func (p *scheduler) followRebalance(busy bool) {
	v := p.view
	switch {
	case !busy:
		v.setRebalance(rebalance{outcome: outcomeDone})
	case !p.forecasting && (v.rebalance.remaining == nil || v.now-p.forecastAt >= 4*(v.now-p.last)):
		p.forecasting, p.forecastAt = true, v.now
		p.Tasks.add(work{abandon: func() { p.forecasting = false }, run: func(s *snapshot) func() {
			left := s.forecast()
			return func() {
				if p.forecasting = false; v.unchangedSince(s) {
					v.rebalance.remaining = left
				}
			}
		}})
	}
}
