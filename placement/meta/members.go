package meta

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Members returns the members with their generation. The result is immutable.
func (s *State) Members() *placementpb.NodeList { return s.members }

// changeMembers adds, changes and removes members. Generations follow each other without a gap, a removed id never
// returns, and no two members ever have the same meta replica id.
func (s *State) changeMembers(e *entry, next *placementpb.NodeList) error {
	before := s.Members()
	if wrong := CheckMembers(next); wrong != "" {
		return e.invalid("members with %s", wrong)
	}
	if next.Generation() != before.Generation()+1 {
		return e.invalid("members of generation %d after %d", next.Generation(), before.Generation())
	}
	for _, n := range before.Nodes {
		if next.Removed(n.NodeId) {
			e.drop(rowKey(nodeRow, n.NodeId))
		} else if next.MetaReplica(n.NodeId) != before.MetaReplica(n.NodeId) {
			return e.invalid("member %x loses its meta replica id", n.NodeId)
		}
	}
	for _, n := range next.Nodes {
		if !proto.Equal(before.Get(n.NodeId), n) {
			e.setNode(n)
		}
	}
	s.members = next
	e.set(rowKey(membershipRow), next.Header)
	return nil
}

// CheckMembers says what is wrong with members that have changed at least once, or returns
// "" if nothing is.
func CheckMembers(l *placementpb.NodeList) string {
	if l.Generation() == 0 || l.Header.Replicas == 0 || len(l.Nodes) == 0 {
		return "no generation, no replica target or no member"
	}
	if wrong := checkNodes(l.Nodes); wrong != "" {
		return wrong
	}
	var replicas []uint64
	for _, n := range l.Nodes {
		if l.Removed(n.NodeId) {
			return "a member that was removed"
		}
		if n.MetaReplica == 0 || n.MetaReplica >= l.Header.NextMetaReplica || slices.Contains(replicas, n.MetaReplica) {
			return "a meta replica id that is missing, unassigned or repeated"
		}
		replicas = append(replicas, n.MetaReplica)
	}
	return ""
}

// checkMembers verifies the loaded members. Before their first change, only a restore with settings gives them a header.
func (s *State) checkMembers() error {
	wrong := checkNodes(s.members.Nodes)
	if h := s.members.Header; h != nil && (h.Settings == nil || !proto.Equal(h, &placementpb.MembershipHeader{Settings: h.Settings})) {
		wrong = CheckMembers(s.Members())
	}
	if wrong != "" {
		return corruptState("members with %s", wrong)
	}
	return nil
}
