package meta

import (
	"cmp"
	"slices"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// IncarnationBytes is how long the name of a data directory is.
const IncarnationBytes = 16

// Registered returns what is on record of a node after it has said what it is: its peer URLs are those
// that it had before, and its labels follow KeepLabels. If nothing changes, the record is nil. A refusal is not 0.
// Before RulesVersion the labels are taken unchecked and as they are, because an earlier release does so.
//
// Who is not on record is no member. But a cluster that was made by a node alone has
// nobody on record before that node registers.
func (s *State) Registered(n *placementpb.Node) (record *placementpb.Node, refusal placementpb.RefusalReason) {
	known := s.members.Get(n.GetNodeId())
	hasRules := s.Version() >= placementpb.RulesVersion
	switch {
	case checkNode(n) != "" || !n.Started() || hasRules && placementpb.CheckLabels(n.ConfiguredLabels) != nil:
		return nil, placementpb.RefusalReason_REFUSAL_REASON_INVALID
	case len(s.members.Nodes) == 0:
		return n, 0
	case known == nil:
		return nil, placementpb.RefusalReason_REFUSAL_REASON_UNKNOWN_NODE
	case s.members.IsOther(n.NodeId, n.Incarnation):
		return nil, placementpb.RefusalReason_REFUSAL_REASON_OTHER_INCARNATION
	}
	record = proto.CloneOf(n)
	record.Role, record.MetaReplica, record.Draining = known.Role, known.MetaReplica, known.Draining
	record.AutoPromote, record.Successor = known.AutoPromote, known.Successor
	if len(known.PeerUrls) > 0 {
		record.PeerUrls = known.PeerUrls
	}
	if hasRules {
		KeepLabels(record, known)
	}
	if proto.Equal(known, record) {
		return nil, 0
	}
	return record, 0
}

// WithNode returns a copy of members, which ascend by id, that has a node in place of any with its id.
func WithNode(members []*placementpb.Node, n *placementpb.Node) []*placementpb.Node {
	at, found := slices.BinarySearchFunc(members, n, func(a, b *placementpb.Node) int { return cmp.Compare(a.NodeId, b.NodeId) })
	return replaced(members, at, found, n)
}

// checkNode says what is wrong with a node, whoever it is of; "" if nothing is.
func checkNode(n *placementpb.Node) string {
	switch {
	case n.GetNodeId() == 0:
		return "a node without an id"
	case len(n.Incarnation) != 0 && len(n.Incarnation) != IncarnationBytes:
		return "an incarnation of another length"
	}
	// What is no UTF-8 could not be written.
	for _, text := range slices.Concat([]string{n.Name, n.Version, n.Zone}, n.PeerUrls, n.ClientUrls) {
		if !utf8.ValidString(text) {
			return "text that is no UTF-8"
		}
	}
	return ""
}

// checkNodes says whether they are a list by id.
func checkNodes(all []*placementpb.Node) string {
	for i, n := range all {
		if wrong := checkNode(n); wrong != "" {
			return wrong
		}
		if i > 0 && all[i-1].NodeId >= n.NodeId {
			return "nodes out of order"
		}
	}
	return ""
}

func (s *State) registerNode(e *entry, n *placementpb.Node) error {
	record, refusal := s.Registered(n)
	if record == nil {
		return e.invalid("registration of node %x, refused for %s", n.GetNodeId(), refusal)
	}
	s.members = &placementpb.NodeList{Nodes: WithNode(s.members.Nodes, record), Header: s.members.Header}
	e.setNode(record)
	return nil
}

func (e *entry) setNode(n *placementpb.Node) { e.set(rowKey(nodeRow, n.NodeId), n) }
