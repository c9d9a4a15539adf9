package sequencer

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// metaVoters are the voters of the meta group, as of the last Reconcile. Reconcile is the only
// source of configuration changes, so this is at most one change behind, and the quorums of
// adjacent configurations intersect. The zero value allows no shortcut.
type metaVoters struct {
	// self is the sequencer's node.
	self uint64
	// quorum is nil if the sequencer is the only voter. It is immutable.
	quorum *placementpb.Quorum
}

// noWitnesses tells a node to stop probing. It is immutable.
var noWitnesses = &placementpb.Quorum{}

func metaVotersOf(members *placementpb.NodeList, progress []*rangepb.ReplicaProgress) (v metaVoters) {
	var others []uint64
	for _, p := range progress {
		switch node := members.MetaNode(p.ReplicaId); {
		case p.Leader:
			v.self = node
		case !p.Learner:
			others = append(others, node)
		}
	}
	if v.self != 0 && len(others) > 0 {
		v.quorum = &placementpb.Quorum{Nodes: others, Needed: uint32((len(others) + 1) / 2)}
	}
	return v
}

// holds reports whether the range's replicas are exactly the meta group's voters. A majority of
// them is up whenever a sequencer can be elected. A joint configuration may need more than that.
func (v *metaVoters) holds(d *rangepb.RangeDescriptor) bool {
	if v.quorum == nil || len(d.Replicas) != len(v.quorum.Nodes)+1 || d.IsJoint() {
		return false
	}
	return !slices.ContainsFunc(d.Replicas, func(r *rangepb.Replica) bool {
		return r.Learner || r.NodeId != v.self && !slices.Contains(v.quorum.Nodes, r.NodeId)
	})
}

// leaveToRequester lets the node confirm the answer m by its own probe, if its request named
// one, and reports whether it did. Otherwise the answer tells it whom to probe from now on.
func (v *metaVoters) leaveToRequester(n *node, m *placementpb.FromSequencer) bool {
	if v.quorum == nil || n.id == v.self {
		return false
	}
	m.Quorum, m.Probe = v.quorum, n.probe
	n.unconfirmed = max(n.unconfirmed, n.probe)
	return n.probe != 0
}

// confirmProbes backs up the witnesses with one round per tick, for nodes that cannot reach them.
func (p *speech) confirmProbes(nodes []*node) {
	for _, n := range nodes {
		if n.unconfirmed == 0 {
			continue
		}
		m := p.to(n, &placementpb.FromSequencer_Confirmed{Confirmed: &placementpb.Confirmed{Probe: n.unconfirmed}})
		p.replyInOrder(n, m, p.rounds.needed())
		n.unconfirmed = 0
	}
}
