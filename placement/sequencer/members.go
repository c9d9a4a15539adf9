package sequencer

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file validates requests to change the members. A request only changes a member's
// role; the reconciler then changes replicas until they match it.

const (
	roleVoter     = placementpb.MemberRole_MEMBER_ROLE_VOTER
	roleLearner   = placementpb.MemberRole_MEMBER_ROLE_LEARNER
	rolePromoting = placementpb.MemberRole_MEMBER_ROLE_PROMOTING
)

// verdict is what a request comes to.
type verdict struct {
	refusal placementpb.RefusalReason
	// member is the member's new record, nil if it stays as it is.
	member *placementpb.Node
	// pending says that the caller must repeat the request to see the change complete.
	pending bool
}

func refusal(reason placementpb.RefusalReason) verdict { return verdict{refusal: reason} }

// askMembers answers a request once everything that the answer rests on is committed.
func (s *Sequencer) askMembers(n *node, r *placementpb.MemberRequest) {
	result := &placementpb.MemberResult{Id: r.Id}
	v := s.validateMemberRequest(r)
	if v.member != nil {
		var except uint64
		if v.member.Role.Leaving() {
			except = r.NodeId
		}
		var ok bool
		switch ok, result.Blockers = s.requireVersion(placementpb.Version2, except); {
		case ok && quorumRegistered(s.reconciler.metaGroup, s.membership.proposed):
			s.proposeMember(v.member)
		case len(result.Blockers) > 0:
			v = refusal(placementpb.RefusalReason_REFUSAL_REASON_CLUSTER_VERSION)
		default:
			v = refusal(placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING)
		}
	}
	result.Refused, result.Reason, result.Pending = v.refusal != 0, v.refusal, v.pending
	// A refusal has the members too: it may tell a caller that its change is complete.
	result.Nodes = s.membership.proposedList()
	if !result.Refused && r.Action == placementpb.MemberRequest_ACTION_LIST_JOBS {
		result.Jobs = s.jobs()
	}
	// Jobs rest on proposed replica changes too. The cut that shows them goes first.
	s.speech.memberResult(n, result, s.speech.rounds.needed(), s.proposals.newest)
}

func (s *Sequencer) validateMemberRequest(r *placementpb.MemberRequest) verdict {
	member := s.membership.proposed.Get(r.NodeId)
	switch {
	case !s.authentication.permits(r.Permit):
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT)
	case len(s.membership.proposed) == 0 || s.reconciler.metaGroup == nil:
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING) // until the next tick
	case r.Action == placementpb.MemberRequest_ACTION_LIST_JOBS:
		return verdict{}
	case s.membership.proposedList().Removed(r.NodeId):
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_REMOVED_NODE)
	case r.Action == placementpb.MemberRequest_ACTION_ADD:
		return s.validateAdd(r, roleVoter)
	case r.Action == placementpb.MemberRequest_ACTION_ADD_LEARNER:
		return s.validateAdd(r, roleLearner)
	case member == nil:
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_UNKNOWN_NODE)
	case r.Action == placementpb.MemberRequest_ACTION_UPDATE:
		return s.validateUpdate(r, member)
	case r.Action == placementpb.MemberRequest_ACTION_PROMOTE:
		return s.validatePromote(r, member)
	case r.Action == placementpb.MemberRequest_ACTION_REMOVE:
		return s.validateRemove(r, member)
	}
	return refusal(placementpb.RefusalReason_REFUSAL_REASON_INVALID)
}

// electorate counts members that vote and stay.
type electorate struct{ all, started, heard int }

// votersWithout counts the voting members but one, as if earlier removals were complete.
func (s *Sequencer) votersWithout(nodeID uint64) (e electorate) {
	for _, m := range s.membership.proposed {
		if m.Role != roleVoter || m.NodeId == nodeID {
			continue
		}
		e.all++
		if m.Started() {
			e.started++
		}
		if view, ok := s.reconciler.member(m.NodeId); ok && view.Heard {
			e.heard++
		}
	}
	return e
}

func quorum(voters int) int { return voters/2 + 1 }

// quorumRegistered reports whether a majority of the meta group's voters has registered. Once the
// member list has changed, the others do not vote, and they need a sequencer to register.
func quorumRegistered(metaGroup *rangepb.RangeDescriptor, members meta.Nodes) bool {
	voters, registered := metaGroup.Voters(), 0
	for _, r := range voters {
		if members.Get(r.NodeId).Started() {
			registered++
		}
	}
	return registered >= quorum(len(voters))
}

// checkPeerURLs refuses an empty list, and a URL of another member.
func (s *Sequencer) checkPeerURLs(r *placementpb.MemberRequest) placementpb.RefusalReason {
	if len(r.PeerUrls) == 0 || r.NodeId == 0 {
		return placementpb.RefusalReason_REFUSAL_REASON_INVALID
	}
	for _, m := range s.membership.proposed {
		if m.NodeId != r.NodeId && slices.ContainsFunc(m.PeerUrls, func(u string) bool { return slices.Contains(r.PeerUrls, u) }) {
			return placementpb.RefusalReason_REFUSAL_REASON_PEER_URL_EXISTS
		}
	}
	return 0
}

// validateAdd makes etcd's checks, in etcd's order (etcd/M1).
func (s *Sequencer) validateAdd(r *placementpb.MemberRequest, role placementpb.MemberRole) verdict {
	if m := s.membership.proposed.Get(r.NodeId); m != nil {
		if slices.Equal(m.PeerUrls, r.PeerUrls) {
			return verdict{} // the request was repeated
		}
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_MEMBER_EXISTS)
	}
	if e := s.votersWithout(0); r.Strict && e.all > 1 {
		if role == roleVoter && e.started < quorum(e.all+1) {
			return refusal(placementpb.RefusalReason_REFUSAL_REASON_NOT_ENOUGH_STARTED)
		}
		if e.heard < quorum(e.all+1) {
			return refusal(placementpb.RefusalReason_REFUSAL_REASON_UNHEALTHY)
		}
	}
	if reason := s.checkPeerURLs(r); reason != 0 {
		return refusal(reason)
	}
	learners := 0
	for _, m := range s.membership.proposed {
		if m.Role.IsLearner() && !m.Role.Leaving() {
			learners++
		}
	}
	if role == roleLearner && learners >= int(r.MaxLearners) {
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_TOO_MANY_LEARNERS)
	}
	return verdict{member: &placementpb.Node{NodeId: r.NodeId, PeerUrls: r.PeerUrls, Role: role}}
}

func (s *Sequencer) validateUpdate(r *placementpb.MemberRequest, m *placementpb.Node) verdict {
	if reason := s.checkPeerURLs(r); reason != 0 || slices.Equal(m.PeerUrls, r.PeerUrls) {
		return verdict{refusal: reason}
	}
	m = proto.CloneOf(m)
	m.PeerUrls = r.PeerUrls
	return verdict{member: m}
}

// validatePromote makes a learner a voter in two steps (etcd/M3). The role that clients see
// changes last, and only inside a request: a success means that the votes are in place, and
// a caller that retries never finds a voter by surprise.
func (s *Sequencer) validatePromote(r *placementpb.MemberRequest, m *placementpb.Node) verdict {
	switch m.Role {
	case rolePromoting:
		s.reconciler.promotionAge[m.NodeId] = 0
		if !s.reconciler.settled(m) {
			return verdict{pending: true}
		}
		return verdict{member: withRole(m, roleVoter)}
	case roleLearner:
		if view, _ := s.reconciler.member(m.NodeId); !view.Heard || !s.reconciler.settled(m) {
			return refusal(placementpb.RefusalReason_REFUSAL_REASON_LEARNER_NOT_READY)
		}
		if e := s.votersWithout(0); r.Strict && e.started+1 < quorum(e.all+1) {
			return refusal(placementpb.RefusalReason_REFUSAL_REASON_NOT_ENOUGH_STARTED)
		}
		s.reconciler.promotionAge[m.NodeId] = 0
		return verdict{member: withRole(m, rolePromoting), pending: true}
	case placementpb.MemberRole_MEMBER_ROLE_LEAVING_LEARNER:
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_UNKNOWN_NODE)
	}
	return refusal(placementpb.RefusalReason_REFUSAL_REASON_NOT_LEARNER)
}

// validateRemove begins a removal, which cannot be undone (etcd/M2).
func (s *Sequencer) validateRemove(r *placementpb.MemberRequest, m *placementpb.Node) verdict {
	if m.Role.Leaving() {
		return verdict{pending: true}
	}
	if m.Role.IsLearner() {
		return verdict{member: withRole(m, placementpb.MemberRole_MEMBER_ROLE_LEAVING_LEARNER), pending: true}
	}
	e := s.votersWithout(m.NodeId)
	if e.started == 0 || r.Strict && e.started < quorum(e.all) {
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_NOT_ENOUGH_STARTED)
	}
	if r.Strict && (e.heard < quorum(e.all) || !s.survivesWithout(m.NodeId)) {
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_UNHEALTHY)
	}
	return verdict{member: withRole(m, placementpb.MemberRole_MEMBER_ROLE_LEAVING), pending: true}
}

func withRole(m *placementpb.Node, role placementpb.MemberRole) *placementpb.Node {
	m = proto.CloneOf(m)
	m.Role = role
	return m
}

// nextMembers returns a copy of the proposed members for the next generation. The first
// change records what the founders had implicitly: meta replica ids and the replica target.
func (s *Sequencer) nextMembers() *placementpb.NodeList {
	before := s.membership.proposedList()
	next := proto.CloneOf(before)
	if next.Header == nil {
		next.Header = &placementpb.MembershipHeader{Replicas: uint32(s.cfg.Replicas), NextMetaReplica: uint64(len(next.Nodes) + 1)}
		for _, m := range next.Nodes {
			m.MetaReplica = before.MetaReplica(m.NodeId)
		}
	}
	next.Header.Generation++
	return next
}

// proposeMember proposes to add a member, or to replace its peer URLs and role.
func (s *Sequencer) proposeMember(m *placementpb.Node) {
	next := s.nextMembers()
	if known := next.Get(m.NodeId); known != nil {
		known.PeerUrls, known.Role = m.PeerUrls, m.Role
	} else {
		m.MetaReplica = next.Header.NextMetaReplica
		next.Header.NextMetaReplica++
		next.Nodes = meta.Nodes(next.Nodes).With(m)
	}
	s.proposeMembers(next)
}

// proposeRemoval ends the membership of a node that has no replica left.
func (s *Sequencer) proposeRemoval(nodeID uint64) {
	next := s.nextMembers()
	next.Nodes = slices.DeleteFunc(next.Nodes, func(m *placementpb.Node) bool { return m.NodeId == nodeID })
	next.Header.Removed = append(next.Header.Removed, nodeID)
	s.alarms.disarmMember(nodeID, &s.proposals)
	s.proposeMembers(next)
	s.rotateTokenSecret() // the node's session ends before this entry is applied
}

func (s *Sequencer) proposeMembers(next *placementpb.NodeList) {
	m := &s.membership
	m.proposed, m.proposedHeader = next.Nodes, next.Header
	m.barrier = s.proposals.propose(&placementpb.MetaCommand{Command: &placementpb.MetaCommand_ChangeMembers{ChangeMembers: next}}, proposal{})
}

// membersApplied tells all nodes of a committed change, and ends the session of a removed one.
func (s *Sequencer) membersApplied(next *placementpb.NodeList) {
	m := &s.membership
	for _, before := range m.committed {
		if n := s.sessions.get(before.NodeId); n != nil && next.Removed(n.id) {
			s.endSession(n, n.session)
		}
	}
	m.committed, m.committedHeader = next.Nodes, next.Header
	s.changes.elsewhere()
	m.changed, s.changes.now = s.changes.newest, true
	s.reconciler.due = true
}

func (p *speech) memberResult(n *node, r *placementpb.MemberResult, round, barrier uint64) {
	m := p.to(n)
	m.Body = &placementpb.FromSequencer_Member{Member: r}
	p.reply(n, m, round, barrier)
}
