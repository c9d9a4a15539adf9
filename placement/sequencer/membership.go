package sequencer

import (
	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// membership is who the nodes of the cluster are. The list's header also has the cluster's settings.
//
// A registration is judged by the proposed nodes: of two incarnations of a node that
// register at a time one is refused. It implements control.Cluster.
type membership struct {
	states
	drafter *drafter
	speech  *speech

	sequencer interface {
		Serving() bool
		endSessions(match func(*node) bool)
	}
	control        interface{ ReconcileSoon() }
	presence       interface{ Heard(nodeID, session uint64) }
	alarms         interface{ disarmMember(member uint64) }
	authentication interface{ permits(permit uint64) bool }
	version        interface{ rotateSecret() }

	// barrier is the number of the newest proposal that changes it.
	barrier uint64
}

// settings returns the committed settings, or nil if none was ever set.
func (m *membership) settings() *placementpb.Settings {
	return m.committed.Members().Header.GetSettings()
}

// heard notes a sign of life, unless it is a standalone proxy's.
func (m *membership) heard(n *node) {
	if !m.isProxy(n) {
		m.presence.Heard(n.id, n.session)
	}
}

// asked takes what a node says of itself, or says who the nodes are. What needs no change
// is answered in order with what is under way (I6), by an S that still leads.
func (m *membership) asked(n *node, r *placementpb.NodeRegister) {
	result := &placementpb.NodeResult{Id: r.Id}
	answer := &placementpb.FromSequencer_Node{Node: result}
	if r.Node == nil {
		result.Nodes = m.committed.Members()
		m.speech.answer(n, answer, 0)
		return
	}
	record, refusal := m.proposed.Registered(r.Node)
	if r.Node.NodeId != n.id { // nobody speaks for another
		record, refusal = nil, placementpb.RefusalReason_REFUSAL_REASON_INVALID
	}
	if record == nil {
		result.Refused, result.Reason = refusal != 0, refusal
		m.speech.answer(n, answer, m.barrier)
		return
	}
	by := askerOf(n, r.Id)
	m.barrier = m.drafter.change(&placementpb.MetaCommand_RegisterNode{RegisterNode: record}, func() {
		m.speech.acknowledge(by, answer)
		m.control.ReconcileSoon()
	})
}

// ProposeMembers proposes a change of the members or of the settings. Its commit ends the session of a
// removed member.
func (m *membership) ProposeMembers(next *placementpb.NodeList) {
	m.barrier = m.drafter.change(&placementpb.MetaCommand_ChangeMembers{ChangeMembers: next}, func() {
		m.sequencer.endSessions(func(n *node) bool { return next.Removed(n.id) })
		m.control.ReconcileSoon()
	})
}

// ProposeRemoval implements control.Cluster.
func (m *membership) ProposeRemoval(next *placementpb.NodeList, nodeID uint64) {
	m.alarms.disarmMember(nodeID)
	m.ProposeMembers(next)
	m.version.rotateSecret() // the node's session ends before this entry is applied
}

// Records implements control.Cluster.
func (m *membership) Records() control.Records {
	return control.Records{Proposed: m.proposed.Members(), Committed: m.committed.Members(), Version: m.committed.Version()}
}

// Serving implements control.Cluster.
func (m *membership) Serving() bool { return m.sequencer.Serving() }

// Permits implements control.Cluster.
func (m *membership) Permits(permit uint64) bool { return m.authentication.permits(permit) }
