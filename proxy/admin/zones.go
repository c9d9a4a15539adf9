package admin

import (
	"fmt"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// zonesToSurviveOne is the fewest zones, and the fewest voters, with which a Raft group survives the loss of any one.
const zonesToSurviveOne = 3

// zoneProblems names the members that lack a zone, and each zone without which the meta group or a range would have no
// quorum, even if all other members were up. A cluster that lies in a single zone does not try to survive its loss,
// and has no such problem.
func (v *clusterView) zoneProblems() problemList {
	found := v.missingZones()
	if len(v.zonesOf(nil)) < 2 {
		return found
	}
	waived := make(map[string]bool)
	for _, rule := range v.nodes.Rules().All() {
		waived[rule.Name] = v.waivesZones(rule)
	}
	zoneOf := v.zoneOf()
	stopped := make(map[string][]uint64) // the ranges that each zone's loss would stop
	for _, d := range v.ranges {
		if waived[v.ruleOf(d).Name] {
			continue
		}
		for _, zone := range vitalZones(d, zoneOf) {
			stopped[zone] = append(stopped[zone], d.RangeId)
		}
	}
	add := func(zone, what string) {
		p := found.add("zone-holds-quorum", "hawser node list", "The loss of zone %q would stop %s. Spread the members and replicas over three zones or more.", zone, what)
		p.RangeIds = firstRanges(stopped[zone])
	}
	if !waived[placementpb.DefaultRule] {
		for _, zone := range vitalZones(v.metaGroup(), zoneOf) {
			add(zone, "the cluster")
			delete(stopped, zone)
		}
	}
	for _, zone := range slices.Sorted(maps.Keys(stopped)) {
		add(zone, fmt.Sprintf("%d of %d ranges", len(stopped[zone]), len(v.ranges)))
	}
	return found
}

// missingZones names the members without a zone, if others have one. A member has none before its first start.
func (v *clusterView) missingZones() (found problemList) {
	var ids []uint64
	var names []string
	for _, n := range v.nodes.GetNodes() {
		if n.Zone == "" && n.Started() && !n.Role.Leaving() {
			ids = append(ids, n.NodeId)
			names = append(names, v.nodes.Label(n.NodeId))
		}
	}
	if len(ids) > 0 && v.hasZones() {
		found.add("zone-missing", fmt.Sprintf("hawser node label %x zone=ZONE", ids[0]),
			"Only some nodes have a zone. These have none, so they may be in any: %s. They get no replica that would survive fewer zone failures there.",
			risk.Few(names, listedNodes)).NodeIds = ids
	}
	return found
}

func (v *clusterView) hasZones() bool {
	return slices.ContainsFunc(v.nodes.GetNodes(), func(n *placementpb.Node) bool { return n.Zone != "" && !n.Role.Leaving() })
}

func (v *clusterView) zoneOf() map[uint64]string {
	zones := make(map[uint64]string)
	for _, n := range v.nodes.GetNodes() {
		zones[n.NodeId] = n.Zone
	}
	return zones
}

// zonesOf returns the zones of the voting members that a rule admits. The lack of a zone counts as one.
func (v *clusterView) zonesOf(rule *placementpb.Rule) map[string]bool {
	zones := make(map[string]bool)
	for _, n := range v.nodes.GetNodes() {
		if !n.Role.IsLearner() && rule.Admits(n) {
			zones[n.Zone] = true
		}
	}
	return zones
}

// waivesZones reports whether a rule itself keeps its ranges from surviving a zone: by too few replicas, by labels that
// only one zone has, or by naming the zones. An operator has consented to that.
func (v *clusterView) waivesZones(rule *placementpb.Rule) bool {
	zones := len(v.zonesOf(rule))
	namesZones := slices.ContainsFunc(slices.Concat(rule.Require, rule.Forbid), func(l *placementpb.Label) bool { return l.Key == placementpb.ZoneLabel })
	return rule.Replicas != 0 && rule.Replicas < zonesToSurviveOne || zones == 1 || namesZones && zones < zonesToSurviveOne
}

// metaGroup returns the voters of the meta group. A proxy does not know them, unless all members vote.
func (v *clusterView) metaGroup() *rangepb.RangeDescriptor {
	voters := v.metaVoters
	if voting := placementpb.NonLearners(v.nodes.GetNodes()); len(voters) == 0 && len(voting) <= placementpb.MaxMetaVoters {
		voters = voting
	}
	group := &rangepb.RangeDescriptor{}
	for _, node := range voters {
		group.Replicas = append(group.Replicas, &rangepb.Replica{NodeId: node})
	}
	return group
}

// votingZones returns the zones in which a Raft group has voters, in order.
func votingZones(group *rangepb.RangeDescriptor, zoneOf map[uint64]string) (zones []string) {
	for _, r := range group.Voters() {
		if zone := zoneOf[r.NodeId]; zone != "" {
			zones = append(zones, zone)
		}
	}
	slices.Sort(zones)
	return slices.Compact(zones)
}

// vitalZones returns the zones without which a Raft group certainly has no quorum, in order.
func vitalZones(group *rangepb.RangeDescriptor, zoneOf map[uint64]string) []string {
	return slices.DeleteFunc(votingZones(group, zoneOf), func(zone string) bool {
		return group.IsQuorum(func(r *rangepb.Replica) bool { return zoneOf[r.NodeId] != zone })
	})
}

// zoneFailuresSurvived returns how many more zones can fail, whichever they are, or nil in a cluster without zones. A
// member without a zone may be in one that fails.
func (v *clusterView) zoneFailuresSurvived() *uint32 {
	if !v.hasZones() {
		return nil
	}
	if !v.quorum {
		return new(uint32(0))
	}
	zoneOf := v.zoneOf()
	groups := v.ranges
	if meta := v.metaGroup(); len(meta.Replicas) > 0 {
		groups = append(slices.Clone(groups), meta)
	}
	survived := failuresOf(placementpb.MaxMetaVoters)
	for _, group := range groups {
		holds := func(lost []string) bool {
			return group.IsQuorum(func(r *rangepb.Replica) bool {
				zone := zoneOf[r.NodeId]
				return v.works(r.NodeId) && zone != "" && !slices.Contains(lost, zone)
			})
		}
		zones := votingZones(group, zoneOf)
		for survived > 0 && !holdsWithoutAny(min(survived, len(zones)), zones, nil, holds) {
			survived--
		}
	}
	return new(uint32(survived))
}

// holdsWithoutAny reports whether a condition holds whichever n of some zones are added to the lost ones.
func holdsWithoutAny(n int, zones, lost []string, holds func(lost []string) bool) bool {
	if n == 0 {
		return holds(lost)
	}
	for i, zone := range zones {
		if !holdsWithoutAny(n-1, zones[i+1:], append(lost, zone), holds) {
			return false
		}
	}
	return true
}
