package meta

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// membershipRow holds the MembershipHeader. A cluster whose members never changed has none,
// unless it was restored with settings.
const membershipRow byte = 'c'

// members is the part that adds, changes and removes members. Their rows belong to nodes.
//
// Generations follow each other without a gap, a removed id never returns, and no two
// members ever have the same meta replica id.
type members struct {
	nodes  *nodes
	header *placementpb.MembershipHeader
}

// Members returns the members with their generation. The result is immutable.
func (s *State) Members() *placementpb.NodeList {
	return &placementpb.NodeList{Nodes: s.nodes.all, Header: s.members.header}
}

func (m *members) apply(e *entry, cmd *placementpb.MetaCommand) (mine bool, err error) {
	c, ok := cmd.Command.(*placementpb.MetaCommand_ChangeMembers)
	if !ok {
		return false, nil
	}
	before, next := &placementpb.NodeList{Nodes: m.nodes.all, Header: m.header}, c.ChangeMembers
	if wrong := CheckMembers(next); wrong != "" {
		return true, e.invalid("members with %s", wrong)
	}
	if next.Generation() != before.Generation()+1 {
		return true, e.invalid("members of generation %d after %d", next.Generation(), before.Generation())
	}
	for _, n := range before.Nodes {
		if !next.Removed(n.NodeId) && next.MetaReplica(n.NodeId) != before.MetaReplica(n.NodeId) {
			return true, e.invalid("member %x loses its meta replica id", n.NodeId)
		}
	}
	for _, n := range before.Nodes {
		if next.Removed(n.NodeId) {
			e.drop(rowKey(nodeRow, n.NodeId))
		}
	}
	for _, n := range next.Nodes {
		if !proto.Equal(before.Get(n.NodeId), n) {
			e.setNode(n)
		}
	}
	m.nodes.all, m.header = next.Nodes, next.Header
	e.set(rowKey(membershipRow), next.Header)
	return true, nil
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

func (m *members) rows() []rowKind {
	return []rowKind{{membershipRow, 0, func(r *row) error {
		m.header = &placementpb.MembershipHeader{}
		return r.decode(m.header)
	}}}
}

func (m *members) check() error {
	if m.header == nil || proto.Equal(m.header, &placementpb.MembershipHeader{Settings: m.header.Settings}) && m.header.Settings != nil {
		return nil
	}
	if wrong := CheckMembers(&placementpb.NodeList{Nodes: m.nodes.all, Header: m.header}); wrong != "" {
		return corruptState("members with %s", wrong)
	}
	return nil
}
