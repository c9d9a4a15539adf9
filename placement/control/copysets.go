package control

import (
	"github.com/hawser-kv/hawser/placement/planner"
)

// copysets reports whether the planner limits the partners of members.
func (v *view) copysets(bool) bool { return true }

// planFor runs the planner, and separates its goals from what is to begin now.
func planFor(s *snapshot, c *planner.Cluster) plan {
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
