package leaders

import (
	"maps"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// pool is some members, and the rules that prefer exactly those as leaders.
type pool struct {
	rules []*placementpb.Rule
	nodes []uint64
}

// poolsOf returns the pools in the order of their first rules. Without rules there is one, with all members.
func poolsOf(members *placementpb.NodeList) (pools []pool) {
	for _, rule := range members.Rules().All() {
		var nodes []uint64
		for _, n := range members.GetNodes() {
			if rule.Prefers(n) {
				nodes = append(nodes, n.NodeId)
			}
		}
		if i := slices.IndexFunc(pools, func(p pool) bool { return slices.Equal(p.nodes, nodes) }); i >= 0 {
			pools[i].rules = append(pools[i].rules, rule)
		} else {
			pools = append(pools, pool{[]*placementpb.Rule{rule}, nodes})
		}
	}
	return pools
}

// name identifies the pool while its members change.
func (p pool) name() string { return p.rules[0].Name }

// view returns what the pool's plan may see: its members, with those of their ranges that belong to its rules.
func (p pool) view(loads Loads, ruleOf func(rangeID uint64) *placementpb.Rule) Loads {
	view := Loads{}
	for _, id := range p.nodes {
		n := loads[id]
		if n == nil {
			continue
		}
		foreign := func(r *placementpb.LedRange) bool { return !slices.Contains(p.rules, ruleOf(r.RangeId)) }
		view[id] = &placementpb.NodeLoad{
			Leads: slices.DeleteFunc(slices.Clone(n.Leads), foreign), Utilization: n.Utilization, CatchingUp: n.CatchingUp,
			Leaving: n.Leaving || n.CatchingUp, // To the plan, a node returns when it has caught up.
		}
	}
	return view
}

// plans has a plan for each pool, by its name.
type plans map[string]*planner.Leaders

// plannedMove is a move, and the plan that wants to hear of its failure.
type plannedMove struct {
	planner.Move
	plan *planner.Leaders
}

// look shows each pool to its plan, and returns at most one move for each. busy reports whether some pool is busy.
func (b *Balancer) look(all plans, now time.Time, loads Loads) (moves []plannedMove, busy bool) {
	members := b.Members()
	pools := poolsOf(members)
	maps.DeleteFunc(all, func(name string, _ *planner.Leaders) bool {
		return !slices.ContainsFunc(pools, func(p pool) bool { return p.name() == name })
	})
	ruleOf := func(rangeID uint64) *placementpb.Rule { return members.Rules().For(b.Descriptor(rangeID).GetStart()) }
	for _, p := range pools {
		plan := all[p.name()]
		if plan == nil {
			plan = planner.NewLeaders(b.Plan, b.copying)
			all[p.name()] = plan
		}
		view := p.view(loads, ruleOf)
		percent := b.busiest(view)
		busy = busy || percent >= b.Plan.BusyPercent
		plan.GatherOnlyFast(b.MetaVoters())
		plan.ObserveSequencer(now, b.NodeID, percent)
		if m, ok := plan.Observe(now, view, b.voters); ok {
			moves = append(moves, plannedMove{m, plan})
		}
	}
	return moves, busy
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

// copying reports whether a range is being copied for a move.
func (b *Balancer) copying(rangeID uint64) bool {
	incoming, _ := b.Descriptor(rangeID).Move()
	return incoming.GetLearner()
}
