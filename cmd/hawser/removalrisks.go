package main

import (
	"slices"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/survival"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file finds the risks of `node remove` that no drain asks about.

// survivalAround returns the most that a group with some seats outlasts on other nodes, with a node and without it.
func survivalAround(node *adminpb.NodeStatus, others []*adminpb.NodeStatus, seats int) (with, without survival.Failures) {
	best := func(zones []string) survival.Failures {
		voters := survival.Spread(nil, zones, seats)
		return survival.Of(voters, len(voters))
	}
	zones := each(others, (*adminpb.NodeStatus).GetZone)
	return best(append(zones, node.Zone)), best(zones)
}

// risksToMetaGroup returns the risk that the votes which remain without a node give one zone the meta group's quorum.
func (r *nodeRemoval) risksToMetaGroup(name string, node *adminpb.NodeStatus, st *adminpb.ClusterStatusResponse) []risk.Risk {
	others := slices.DeleteFunc(slices.Clone(st.Nodes), func(n *adminpb.NodeStatus) bool { return n == node || n.Role != "voter" })
	before, after := survivalAround(node, others, placementpb.MaxMetaVoters)
	if after.Zones >= min(before.Zones, int(st.GetZoneFailuresSurvived())) {
		return nil
	}
	return []risk.Risk{risk.New(risk.AllowFewerFailures, r.allowFewerFailures,
		"without %s, the meta group would survive %s instead of %d; add a node first", name, risk.Amount(after.Zones, "zone failure"), before.Zones)}
}

// risksOfShrinking returns the risks of removing a working voter without a drain, because no other node can take the replicas
// of the default rule. They are those of the whole cluster, and of each rule that admits the node.
func (r *nodeRemoval) risksOfShrinking(name string, node *adminpb.NodeStatus, others []*adminpb.NodeStatus, st *adminpb.ClusterStatusResponse) (risks []risk.Risk) {
	const cause = "no other node can take the replicas of %s, so "
	judge := func(subject, data string, others []*adminpb.NodeStatus, replicas int) {
		before, after := survivalAround(node, others, replicas)
		text := func(s survival.Failures) string {
			if before.Zones == 0 {
				return risk.Amount(s.Nodes, "node failure")
			}
			return risk.Amount(s.Nodes, "node failure") + " or " + risk.Amount(s.Zones, "zone failure")
		}
		if after.Below(before) {
			risks = append(risks, risk.New(risk.AllowFewerFailures, r.allowFewerFailures,
				cause+"%s would survive %s instead of %s; add a node first", name, subject, text(after), text(before)))
		}
		if len(others) == 1 && replicas > 1 {
			risks = append(risks, risk.New(risk.AllowSingleCopy, r.allowSingleCopy, cause+"one copy of %s would remain; add a node first", name, data))
		}
	}
	judge("the cluster", "the data", others, int(st.Settings.GetReplicas()))
	for _, s := range st.Rules {
		admitted := slices.DeleteFunc(slices.Clone(others), func(n *adminpb.NodeStatus) bool { return !admits(s.Rule, n) })
		isLikeCluster := len(admitted) == len(others) && s.Rule.GetReplicas() == st.Settings.GetReplicas()
		// A rule that admits no node any more keeps its number of replicas.
		if admits(s.Rule, node) && len(admitted) > 0 && !isLikeCluster {
			keys := "the keys of rule " + printable(s.Rule.GetName())
			judge(keys, keys, admitted, int(s.Rule.GetReplicas()))
		}
	}
	return risks
}

// admits reports whether a rule lets a node hold its ranges. The server has checked their labels.
func admits(rule *adminpb.PlacementRule, n *adminpb.NodeStatus) bool {
	parse := func(texts []string) []*placementpb.Label {
		labels, _ := placementpb.ParseLabels(texts)
		return labels
	}
	node := &placementpb.Node{Zone: n.Zone}
	node.ChangeLabels(parse(n.Labels))
	return (&placementpb.Rule{Require: parse(rule.GetRequire()), Forbid: parse(rule.GetForbid())}).Admits(node)
}
