package meta

import (
	"bytes"
	"cmp"
	"slices"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// IncarnationBytes is how long the name of a data directory is.
const IncarnationBytes = 16

// Nodes are the members of the cluster, by id. They are immutable, each of them too.
type Nodes []*placementpb.Node

func (s Nodes) find(id uint64) (at int, found bool) {
	return slices.BinarySearchFunc(s, id, func(n *placementpb.Node, id uint64) int { return cmp.Compare(n.NodeId, id) })
}

// Get returns the node with the id, or nil.
func (s Nodes) Get(id uint64) *placementpb.Node {
	if at, found := s.find(id); found {
		return s[at]
	}
	return nil
}

// IsOther says that a node has another incarnation on record than this one.
func (s Nodes) IsOther(id uint64, incarnation []byte) bool {
	known := s.Get(id).GetIncarnation()
	return len(known) > 0 && len(incarnation) > 0 && !bytes.Equal(known, incarnation)
}

// With returns a copy of the nodes that also has a new one.
func (s Nodes) With(n *placementpb.Node) Nodes {
	at, _ := s.find(n.NodeId)
	return slices.Insert(slices.Clone(s), at, n)
}

// Register returns the nodes after one of them has said what it is, and what is on
// record of it then: its peer URLs are those that it had before. If nothing changes, the
// nodes are the same and the record is nil. A refusal is not 0.
//
// Who is not on record is no member. But a cluster that was made by a node alone has
// nobody on record before that node registers.
func (s Nodes) Register(n *placementpb.Node) (_ Nodes, record *placementpb.Node, refusal placementpb.RefusalReason) {
	if checkNode(n) != "" || len(n.Incarnation) == 0 {
		return s, nil, placementpb.RefusalReason_REFUSAL_REASON_INVALID
	}
	at, found := s.find(n.NodeId)
	if !found {
		if len(s) > 0 {
			return s, nil, placementpb.RefusalReason_REFUSAL_REASON_UNKNOWN_NODE
		}
		return Nodes{n}, n, 0
	}
	if s.IsOther(n.NodeId, n.Incarnation) {
		return s, nil, placementpb.RefusalReason_REFUSAL_REASON_OTHER_INCARNATION
	}
	known := s[at]
	record = proto.CloneOf(n)
	record.Role, record.MetaReplica, record.Draining = known.Role, known.MetaReplica, known.Draining
	record.AutoPromote, record.Successor = known.AutoPromote, known.Successor
	if len(known.PeerUrls) > 0 {
		record.PeerUrls = known.PeerUrls
	}
	if proto.Equal(known, record) {
		return s, nil, 0
	}
	next := slices.Clone(s)
	next[at] = record
	return next, record, 0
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

// Nodes returns the members of the cluster.
func (s *State) Nodes() Nodes { return s.members.Nodes }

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
	next, record, refusal := s.Nodes().Register(n)
	if record == nil {
		return e.invalid("registration of node %x, refused for %s", n.GetNodeId(), refusal)
	}
	s.members = &placementpb.NodeList{Nodes: next, Header: s.members.Header}
	e.setNode(record)
	return nil
}

func (e *entry) setNode(n *placementpb.Node) { e.set(rowKey(nodeRow, n.NodeId), n) }
