package control

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// ruleStatuses says how far the ranges obey the proposed rules.
func (s *snapshot) ruleStatuses() (statuses []*placementpb.RuleStatus) {
	proposed := s.records().Proposed
	members := slices.Clone(s.members)
	for i := range members {
		m := &members[i]
		m.Node, m.Usage = cmp.Or(proposed.Get(m.NodeID), m.Node), s.stores[m.NodeID].space()
	}
	plain := planner.RangeLayout(members, s.replicaTarget(proposed))
	layout, byName := plain.WithRules(proposed.Rules()), map[string]*placementpb.RuleStatus{}
	for _, rule := range proposed.Rules().All() {
		l := plain.Under(rule)
		status := &placementpb.RuleStatus{Rule: proto.CloneOf(rule), Nodes: uint32(l.Candidates()), Broken: whyUnmet(rule, l)}
		status.Rule.Replicas = uint32(l.Replicas())
		statuses, byName[rule.Name] = append(statuses, status), status
	}
	for _, x := range s.ranges {
		rule := layout.RuleFor(x.Desc.Start)
		status := byName[rule.Name]
		status.Ranges++
		status.Bytes += uint64(x.figures.bytes)
		shortfall := layout.Shortfall(x.Desc)
		// The status has its own words for a range that only lacks a replica.
		if status.Broken == "" && (rule.HasLabels() || rule.Name != placementpb.DefaultRule) {
			status.Broken = s.whyStuck(layout, x, shortfall)
		}
		if shortfall == (planner.Shortfall{}) {
			if x.figures.writes > 0 && s.isMisled(rule, x.Desc, x.figures.leader) {
				status.PendingRanges++
			}
			continue
		}
		status.PendingRanges++
		if !shortfall.Straddles {
			copies := uint64(shortfall.Copies) * uint64(x.figures.bytes)
			status.PendingBytes += copies - min(copies, uint64(s.sentBytes(x)))
		}
		for _, key := range layout.BoundariesIn(x.Desc) {
			byName[layout.RuleFor(key).Name].PendingRanges++
		}
	}
	if s.isMisled(layout.RuleFor(nil), s.meta.Desc, s.metaLeader) {
		statuses[0].PendingRanges++
	}
	return statuses
}

// whyUnmet says why the members cannot meet a rule, or returns "". l is the rule's layout.
func whyUnmet(rule *placementpb.Rule, l planner.Layout) string {
	needs := int(rule.Replicas)
	if rule.HasLabels() {
		needs = max(needs, l.Voters())
	}
	switch {
	case l.Candidates() < needs:
		return fmt.Sprintf("it needs %s, and %d of those that vote and are not draining meet it", risk.Amount(needs, "node"), l.Candidates())
	case len(rule.Leader) > 0 && !l.HasPreferred():
		return "no node that meets it has the labels of its leaders"
	}
	return ""
}

// whyStuck says why a range cannot be given the replicas that its rule asks for, or returns "".
func (s *snapshot) whyStuck(layout planner.Layout, x *rangeState, shortfall planner.Shortfall) string {
	g := s.plannable(x)
	switch {
	case shortfall == planner.Shortfall{} && (layout.Steady(&g) || !s.hasQuorum(x.Desc)):
	case !s.hasQuorum(x.Desc):
		return fmt.Sprintf("range %d has lost its quorum", x.id())
	case x.busy() || shortfall.Straddles:
	case layout.Steady(&g) && s.paused():
		return fmt.Sprintf("range %d has no replica on a node that should lead it, and the planner is off", x.id())
	case layout.IsStranded(g):
		return fmt.Sprintf("range %d needs another node, and none that meets the rule is up, has free space and keeps its zones%s", x.id(), s.exceptUnfit())
	}
	return ""
}

// isMisled reports whether a node leads a group in place of a live voter that the rule prefers.
func (v *view) isMisled(rule *placementpb.Rule, d *rangepb.RangeDescriptor, leader uint64) bool {
	isPreferred := func(r *rangepb.Replica) bool {
		m := v.member(r.NodeId)
		return m.Heard && rule.Prefers(m.Node)
	}
	return rule.HasLabels() && d.HasVoterOn(leader) && !isPreferred(d.ReplicaOn(leader)) && slices.ContainsFunc(d.Voters(), isPreferred)
}
