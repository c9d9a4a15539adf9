package admin

import (
	"fmt"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// zoneProblems names each zone without which the meta group or a range would have no quorum, even if all
// other members were up. A member without a zone shares one with nobody. A cluster that lies in a
// single zone does not try to survive its loss, and has no such problem.
func (v *clusterView) zoneProblems() (found problemList) {
	zoneOf := make(map[uint64]string)
	voting := placementpb.NonLearners(v.nodes.GetNodes())
	for _, n := range v.nodes.GetNodes() {
		zoneOf[n.NodeId] = n.Zone
	}
	if !slices.ContainsFunc(voting, func(node uint64) bool { return zoneOf[node] != zoneOf[voting[0]] }) {
		return nil
	}
	stopped := make(map[string][]uint64) // the ranges that each zone's loss would stop
	for _, d := range v.ranges {
		var nodes []uint64
		for _, replica := range d.Voters() {
			nodes = append(nodes, replica.NodeId)
		}
		for _, zone := range vitalZones(nodes, zoneOf) {
			stopped[zone] = append(stopped[zone], d.RangeId)
		}
	}
	metaVoters := v.metaVoters
	if len(metaVoters) == 0 && len(voting) <= placementpb.MaxMetaVoters { // A proxy does not know them.
		metaVoters = voting
	}
	add := func(zone, what string) {
		p := found.add("zone-holds-quorum", "hawser node list", "The loss of zone %q would stop %s. Spread the members and replicas over three zones or more.", zone, what)
		p.RangeIds = firstRanges(stopped[zone])
	}
	for _, zone := range vitalZones(metaVoters, zoneOf) {
		add(zone, "the cluster")
		delete(stopped, zone)
	}
	for _, zone := range slices.Sorted(maps.Keys(stopped)) {
		add(zone, fmt.Sprintf("%d of %d ranges", len(stopped[zone]), len(v.ranges)))
	}
	return found
}

// vitalZones returns the zones without which the voters of a Raft group have no majority, in order.
func vitalZones(voters []uint64, zoneOf map[uint64]string) (vital []string) {
	votes := make(map[string]int)
	for _, node := range voters {
		zone := zoneOf[node]
		votes[zone]++
		if zone != "" && votes[zone] == failuresOf(len(voters))+1 {
			vital = append(vital, zone)
		}
	}
	slices.Sort(vital)
	return vital
}
