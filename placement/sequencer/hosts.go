package sequencer

import (
	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// clusterHost implements control.Cluster.
type clusterHost struct{ s *Sequencer }

func (h clusterHost) Records() control.Records {
	m, v := &h.s.membership, &h.s.version
	return control.Records{
		Proposed: m.proposedList(), Committed: m.committedList(), ProposedVersion: v.proposed.Number(), CommittedVersion: v.committed.Number(),
	}
}

func (h clusterHost) Serving() bool { return h.s.Serving() }

func (h clusterHost) Permits(permit uint64) bool { return h.s.authentication.permits(permit) }

func (h clusterHost) Sessions() (sessions []control.Session) {
	for _, n := range h.s.sessions.order {
		sessions = append(sessions, control.Session{NodeID: n.id, Number: n.session, Proxy: h.s.isProxy(n), Ended: n.ended, Support: n.support})
	}
	return sessions
}

func (h clusterHost) ProposeMembers(next *placementpb.NodeList) {
	h.s.membership.propose(next, &h.s.proposals)
}

func (h clusterHost) ProposeRemoval(next *placementpb.NodeList, nodeID uint64) {
	s := h.s
	s.alarms.disarmMember(nodeID, &s.proposals)
	h.ProposeMembers(next)
	s.version.rotateSecret(s.cfg.NewSecret, &s.proposals) // the node's session ends before this entry is applied
}

func (h clusterHost) ProposeVersion(version placementpb.Version) {
	h.s.version.raise(version, h.s.cfg.NewSecret, &h.s.proposals)
}

func (h clusterHost) AnnounceUpgrade() { h.s.version.announceStep(&h.s.changes) }

// rangeHost implements control.Ranges.
type rangeHost struct{ s *Sequencer }

func (h rangeHost) Leader(id uint64) uint64 {
	if x := h.s.directory.get(id); x.open {
		return x.reg.node
	}
	return 0
}

func (h rangeHost) Right(id uint64) uint64 {
	if end := h.s.directory.get(id).desc.End; len(end) > 0 {
		return h.s.directory.lookup(end).id
	}
	return 0
}

func (h rangeHost) Absorbed(id uint64) bool {
	return id != 0 && id < h.s.directory.nextID && h.s.directory.get(id) == nil
}

func (h rangeHost) Activate(id uint64) {
	if x := h.s.directory.get(id); !x.active && h.s.speech.settled(x.outbox.barrier) {
		h.s.activate(x)
	}
}

func (h rangeHost) BeginIntent(id uint64, change *rangepb.ReplicaChange) bool {
	return h.s.beginIntent(h.s.directory.get(id), change)
}

// PollReplicas polls the registered leader. If that stays silent, all replicas are woken:
// it may have stopped while the others sleep without a leader.
func (h rangeHost) PollReplicas(id uint64) {
	s := h.s
	if x := s.directory.get(id); x.open && s.speech.settled(x.intentBarrier) {
		n := s.sessions.get(x.reg.node)
		m := s.speech.to(n)
		m.Body = &placementpb.FromSequencer_ReplicaPoll{ReplicaPoll: &placementpb.ReplicaPoll{
			RangeId: id, Intent: x.intent, HandOver: s.control.Directory.TakeHandOver(id),
		}}
		s.speech.say(&x.outbox, n, m, 0)
		if x.unansweredPolls >= s.cfg.WakeTicks {
			x.unansweredPolls = 0
			s.speech.wakeAll(&s.sessions, x)
		}
		x.unansweredPolls++
	}
}

func (h rangeHost) OrderSplit(id uint64, nodes []uint64, byLoad bool) bool {
	s := h.s
	var n *node
	for _, nodeID := range nodes {
		if holder := s.sessions.get(nodeID); holder != nil && (n == nil || nodeID == h.Leader(id)) {
			n = holder
		}
	}
	if n == nil {
		return false
	}
	m := s.speech.to(n)
	order := &placementpb.SplitOrder{RangeId: id, Epoch: s.directory.get(id).desc.Epoch, ByLoad: byLoad, Parts: s.control.Directory.SplitParts(id)}
	m.Body = &placementpb.FromSequencer_SplitOrder{SplitOrder: order}
	s.speech.reply(n, m, 0, s.directory.barrier)
	return true
}

func (h rangeHost) StartMerge(id uint64) { h.s.startMerge(h.s.directory.get(id)) }

func (h rangeHost) MergeDecided(id uint64) bool {
	x := h.s.directory.get(id)
	return x.merging() && (x.merge == nil || x.merge.proposed)
}

func (h rangeHost) CancelMerge(id uint64) {
	if m := h.s.directory.get(id).merge; m != nil && m.left.id == id {
		h.s.thaw(m)
	}
}
