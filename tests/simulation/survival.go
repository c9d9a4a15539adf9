package simulation

import (
	"bytes"
	"cmp"
	"fmt"
	"math/bits"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file finds out what a range survives by trying every combination of failures. It shares no code with the planner.

// survival is how many further failures a range outlasts, whichever nodes or zones they hit. Both are -1 without a quorum.
type survival struct{ nodes, zones int }

func (s survival) String() string { return fmt.Sprintf("%d nodes or %d zones", s.nodes, s.zones) }

// replicaSet has a bit for each position in a descriptor's replicas.
type replicaSet uint

func replicasWhere(d *rangepb.RangeDescriptor, is func(*rangepb.Replica) bool) (set replicaSet) {
	for i, r := range d.Replicas {
		if is(r) {
			set |= 1 << i
		}
	}
	return set
}

func (s replicaSet) len() int { return bits.OnesCount(uint(s)) }

// electorates returns the sets of voters of which a commit needs a majority each.
func electorates(d *rangepb.RangeDescriptor) []replicaSet {
	voters := replicasWhere(d, func(r *rangepb.Replica) bool { return !r.Learner })
	for i, incoming := range d.Replicas {
		if incoming.Joint {
			old := replicasWhere(d, func(r *rangepb.Replica) bool { return r.ReplicaId == incoming.Replaces })
			return []replicaSet{voters &^ old, voters &^ (1 << i)}
		}
	}
	return []replicaSet{voters}
}

// survivalOf returns what a range survives once the replicas on some nodes have failed. A member without a zone may
// be in any, so it fails with each.
func survivalOf(d *rangepb.RangeDescriptor, members *placementpb.NodeList, failedNodes []uint64) survival {
	failed := replicasWhere(d, func(r *rangepb.Replica) bool { return slices.Contains(failedNodes, r.NodeId) })
	inZone := func(zone string) replicaSet {
		return replicasWhere(d, func(r *rangepb.Replica) bool {
			own := members.Get(r.NodeId).GetZone()
			return own == zone || own == ""
		})
	}
	var nodes, zones []replicaSet
	for i, r := range d.Replicas {
		nodes, zones = append(nodes, 1<<i), append(zones, inZone(members.Get(r.NodeId).GetZone()))
	}
	return survival{tolerated(d, failed, nodes), tolerated(d, failed, zones)}
}

// tolerated returns how many of some groups of replicas may fail, beside those that have failed already.
func tolerated(d *rangepb.RangeDescriptor, failed replicaSet, groups []replicaSet) int {
	fatal, sides := len(groups), electorates(d)
	for chosen := range replicaSet(1) << len(groups) {
		down := failed
		for i, group := range groups {
			if chosen&(1<<i) != 0 {
				down |= group
			}
		}
		if slices.ContainsFunc(sides, func(voters replicaSet) bool { return 2*(voters&^down).len() <= voters.len() }) {
			fatal = min(fatal, chosen.len())
		}
	}
	return fatal - 1
}

// demand is what a rule asks of its ranges, among some members.
type demand struct {
	// rule is nil if it admits no voting member, which makes its labels void.
	rule *placementpb.Rule
	// replicas is the number that is asked for, and nodes that of the voting members which may hold them.
	replicas, nodes int
}

func demandOf(rule *placementpb.Rule, members *placementpb.NodeList) demand {
	admitted := func(rule *placementpb.Rule) (count int) {
		for _, m := range members.Nodes {
			if m.Role.Votes() && rule.Admits(m) {
				count++
			}
		}
		return count
	}
	replicas := int(cmp.Or(rule.Replicas, members.GetHeader().GetReplicas()))
	if admitted(rule) == 0 {
		rule = nil
	}
	return demand{rule, replicas, admitted(rule)}
}

// voters returns how many a range has at rest on members that the rule admits.
func (d demand) voters() int { return min(d.replicas, d.nodes) }

// boundariesIn returns the ends of rules within a range.
func boundariesIn(d *rangepb.RangeDescriptor, members *placementpb.NodeList) [][]byte {
	return slices.DeleteFunc(members.Rules().Boundaries(), func(key []byte) bool { return !d.Span().Contains(key) || bytes.Equal(key, d.Start) })
}

// demandOn returns what is asked of a range. One that reaches across a boundary is under no rule, and keeps as many
// replicas as any of its parts needs.
func demandOn(d *rangepb.RangeDescriptor, members *placementpb.NodeList) demand {
	want := demandOf(members.Rules().For(d.Start), members)
	for _, key := range boundariesIn(d, members) {
		want.rule, want.replicas = nil, max(want.replicas, demandOf(members.Rules().For(key), members).replicas)
	}
	return want
}

// describeMembers returns what placement depends on, for a message.
func describeMembers(members *placementpb.NodeList) (text string) {
	for _, m := range members.Nodes {
		text += fmt.Sprintf("%d%v %s, draining %t; ", m.NodeId, placementpb.FormatLabels(m.AllLabels()), m.Role.Name(), m.Draining)
	}
	return fmt.Sprintf("%s%d replicas; %v", text, members.GetHeader().GetReplicas(), members.Rules())
}
