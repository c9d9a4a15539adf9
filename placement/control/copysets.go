package control

import (
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file turns copysets on. A cluster adopts them for good when that moves nothing, or during a
// rebalance. So an upgrade alone moves no replica.

// copysets reports whether the planner limits the partners of members. A rebalance always does.
func (v *view) copysets(rebalance bool) bool {
	return rebalance || v.records().Committed.GetHeader().GetSettings().GetCopysets()
}

// planFor runs the planner, and separates its goals from what is to begin now.
func planFor(s *snapshot, c *planner.Cluster) plan {
	if !s.copysets(false) && quorumRegistered(s.meta.Desc, s.records().Proposed) {
		if matters, fits := c.FitsCopysets(); matters && (fits || c.Thorough) {
			return plan{adoptCopysets: true}
		}
	}
	actions := planner.Plan(c)
	result := plan{goals: map[uint64]*planner.Goal{}, trial: c.Trial.After(c, actions)}
	for _, a := range actions {
		if a.Kind == planner.KindGoal {
			result.goals[s.ranges[a.Range].id()] = a.Goal
		} else {
			result.actions = append(result.actions, a)
		}
	}
	return result
}

// adoptCopysets proposes the setting, unless it is proposed already.
func (p *scheduler) adoptCopysets() {
	v, cluster := p.view, p.cluster
	p.next = v.now + minPlanPause
	if cluster.Serving() && !v.records().Proposed.GetHeader().GetSettings().GetCopysets() {
		cluster.ProposeMembers(withSettings(v, &placementpb.Settings{Copysets: new(true)}))
	}
}
