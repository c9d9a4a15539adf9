package simulation

import (
	"errors"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// peers are the other nodes as one life of a node sees them: the way to the sequencer
// (client.Link), and the calls that wait on connections.
type peers struct {
	n    *simNode
	life int
	// sequencer is the node whose sequencer was heard last, of the highest epoch; -1:
	// none was.
	sequencer int
	epoch     uint64
	detach    map[int]func()
	// calls that wait for a node's answer, by number.
	calls    map[int]*remoteCall
	lastCall int
	// responses counts what each other node has sent in answer to calls.
	responses map[int]int
	seen      sessionSightings
	audit     auditTrail
}

// remoteCall is a question to another node.
type remoteCall struct {
	peer int
	// lost is called if no answer will come.
	lost func()
}

func newPeers(n *simNode) *peers {
	return &peers{n: n, life: n.life, sequencer: -1, detach: map[int]func(){}, calls: map[int]*remoteCall{}, responses: map[int]int{}, audit: newAuditTrail()}
}

// alive says that the life of the node goes on.
func (p *peers) alive() bool { return p.n.life == p.life && !p.n.down }

// begin attaches the node to its own placement service.
func (p *peers) begin() {
	p.detach[p.n.index] = p.n.core.Placement.Attach(p.n.core.NodeID, func(m *placementpb.FromSequencer) {
		p.n.w.sightings.sent(m)
		p.n.w.auditor.sent(p, p.n.id(), m)
		p.hear(p.n.index, m)
	})
}

// connected attaches another node to this one's placement service. If the sequencer
// that this node follows is there, a new session begins.
func (p *peers) connected(peer int) {
	if !p.alive() {
		return
	}
	n := p.n
	if n.proxy != nil {
		p.detach[peer] = func() {}
	} else {
		p.attach(peer)
	}
	if p.sequencer == peer {
		n.front().Client.Start()
	}
}

func (p *peers) attach(peer int) {
	n, other := p.n, p.n.w.at(peer)
	if other.proxy == nil {
		n.core.Ranges.NodeBack(other.id())
	}
	id := other.id() // A proxy has another in each life.
	// Its session has ended with the last connection.
	delete(p.audit.cuts.subscriptions, id)
	p.detach[peer] = n.core.Placement.Attach(id, func(m *placementpb.FromSequencer) {
		m = proto.CloneOf(m)
		n.w.sightings.sent(m)
		n.w.auditor.sent(p, id, m)
		s, grants := n.w.stream(n.index, peer), 0
		if m.GetGrant() != nil && s.up {
			grants = 1
		}
		s.grants += grants
		n.w.net.traffic.message(n.index, peer, m)
		s.respond(n.index, func() {
			s.grants -= grants
			if to := other.peers; to.alive() {
				to.hear(n.index, m)
			}
		})
	})
}

// lost ends what was under way with another node.
func (p *peers) lost(peer int) {
	if other := p.n.w.at(peer); p.n.proxy == nil && other.proxy == nil {
		p.n.core.Ranges.NodeGone(other.id())
	}
	if detach := p.detach[peer]; detach != nil {
		detach()
		delete(p.detach, peer)
	}
	for _, id := range slices.Sorted(maps.Keys(p.calls)) {
		if c := p.calls[id]; c != nil && c.peer == peer {
			delete(p.calls, id)
			c.lost()
		}
	}
	if p.sequencer == peer {
		p.n.front().Client.Start()
	}
}

// hear takes what the sequencer on a node says.
func (p *peers) hear(from int, m *placementpb.FromSequencer) {
	if m.Epoch > p.epoch {
		p.epoch, p.sequencer = m.Epoch, from
	}
	if p.n.proxy == nil {
		p.n.w.merger.heard(p.n, m)
		p.n.w.sizer.heard(p.n, m)
	}
	p.countConfirmation(m)
	p.n.w.aimer.heard(p.n, m)
	p.n.w.sightings.heard(p, m)
	p.n.w.auditor.heard(p, m)
	p.n.front().Client.Deliver(p.corruptConfirmation(p.n.corruptHeard(m)))
	if p.n.w.auditor != nil {
		p.n.w.failedIf(p.audit.scope.delivered(p.n, m))
	}
}

// Send implements client.Link.
func (p *peers) Send(m *placementpb.ToSequencer) (recall func() bool) {
	w, from := p.n.w, p.n.index
	m = w.ignoreDisarm(w.merger.said(p.n, m))
	w.aimer.said(p.n, m)
	w.sightings.said(p, m)
	w.auditor.said(p, m)
	switch {
	case !p.alive() || p.sequencer < 0 || !p.corruptAsked(&m):
	case p.sequencer == from:
		w.auditor.arrives(p, p, m)
		p.n.core.Placement.Receive(m)
	default:
		to := w.nodes[p.sequencer]
		m = proto.CloneOf(m)
		w.net.traffic.message(from, to.index, m)
		w.delayCommit(p.n, to, m.GetTxnCommit())
		w.stream(from, to.index).send(from, func() {
			if !to.down {
				w.auditor.arrives(to.peers, p, m)
				to.core.Placement.Receive(m)
			}
		})
	}
	return nil
}

// Probe implements client.Link.
func (p *peers) Probe(nodeID uint64, m *placementpb.ToSequencer) {
	if to := p.n.w.member(nodeID); p.alive() {
		p.n.w.net.traffic.message(p.n.index, to.index, m)
		p.n.w.stream(p.n.index, to.index).send(p.n.index, func() {
			if !to.down {
				to.core.Placement.Receive(m)
			}
		})
	}
}

// Query implements client.Link.
func (p *peers) Query(nodeID, session, permit uint64, ranges []*placementpb.RangeEpoch, marks []int64) (revision, compacted int64, ok bool) {
	if !p.alive() || p.sequencer != p.n.index {
		return 0, 0, false
	}
	return p.n.core.Placement.Query(nodeID, session, p.n.w.corruptPermit(permit), ranges, marks)
}

// errBroken is the cause where a connection broke before the answer.
var errBroken = errors.New("simulation: the connection is broken")

// register has lost called when the connection to a node breaks, and returns the call's number.
func (p *peers) register(peer int, lost func()) int {
	p.lastCall++
	p.calls[p.lastCall] = &remoteCall{peer, lost}
	return p.lastCall
}
