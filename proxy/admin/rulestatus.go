package admin

import (
	"cmp"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// ruleOf returns the rule of one of the view's ranges.
func (v *clusterView) ruleOf(d *rangepb.RangeDescriptor) *placementpb.Rule {
	if v.keysHidden() {
		return v.rulesOfHidden[d.RangeId]
	}
	return v.nodes.Rules().For(d.Start)
}

func (v *clusterView) keysHidden() bool { return v.rulesOfHidden != nil }

// rules returns the rules for the status, or none while the cluster has only a default rule without labels.
func (v *clusterView) rules() []*adminpb.RuleStatus {
	if len(v.nodes.Rules().GetRules()) == 0 {
		return nil
	}
	return ruleStatuses(v.planner, v.nodes, v.keysHidden())
}

// ruleProblems names the rules that the planner cannot meet.
func ruleProblems(rules []*adminpb.RuleStatus) (found problemList) {
	for _, s := range rules {
		if s.Broken != "" {
			found.add("rule-broken", "hawser rule list", "Rule %s is broken: %s.", s.Rule.Name, s.Broken)
		}
	}
	return found
}

// replicaGoal is what a rule asks of its ranges.
type replicaGoal struct {
	// target is the number of voters that a range can have with the present members, or 0 if it is unknown.
	target int
	// needed is the fewest voters that survive the failures which the rule asks to survive, or 0 if that is unknown.
	needed int
}

// replicaGoals returns the goal of each rule by its name. t is that of the cluster.
func (v *clusterView) replicaGoals(settings *adminpb.ClusterSettings, t tolerance) map[string]replicaGoal {
	goals := make(map[string]replicaGoal)
	voting := placementpb.NonLearners(v.nodes.GetNodes())
	for _, rule := range v.nodes.Rules().All() {
		admitted := 0
		for _, node := range voting {
			if rule.Admits(v.nodes.Get(node)) {
				admitted++
			}
		}
		admitted = cmp.Or(admitted, len(voting)) // A repair then goes to any member.
		replicas := int(cmp.Or(rule.Replicas, settings.GetReplicas()))
		goal := replicaGoal{target: min(replicas, admitted), needed: t.needed}
		switch {
		case rule.Replicas != 0:
			goal.needed = votersFor(replicas)
		case settings.GetReplicasAuto() && admitted < len(voting):
			goal.needed = min(t.needed, votersFor(admitted))
		}
		goals[rule.Name] = goal
	}
	return goals
}
