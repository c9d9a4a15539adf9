package control

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/census"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	roleVoter     = placementpb.MemberRole_MEMBER_ROLE_VOTER
	roleLearner   = placementpb.MemberRole_MEMBER_ROLE_LEARNER
	rolePromoting = placementpb.MemberRole_MEMBER_ROLE_PROMOTING
)

// verdict is what a request comes to.
type verdict struct {
	refusal placementpb.RefusalReason
	// message may explain the refusal.
	message string
	// member is the member's new record, nil if it stays as it is.
	member *placementpb.Node
	// pending says that the caller must repeat the request to see the change complete.
	pending bool
	// survey: the verdict needs to know what the removal of the member means for all ranges.
	survey bool
}

func refusal(reason placementpb.RefusalReason) verdict { return verdict{refusal: reason} }

// Members validates requests to change the members. A request only changes a member's role; the
// reconciler then changes replicas until they match it.
type Members struct {
	*Controller
	// promotionAge is the ticks since the last request for each promotion.
	promotionAge map[uint64]int
}

func (c *Members) proposed() *placementpb.NodeList { return c.view.records().Proposed }

// Ask calls reply at most once, now or when a task finishes. The result rests on everything that is
// proposed by then. A request is dropped if its session is no longer live when its turn comes.
func (c *Members) Ask(r *placementpb.MemberRequest, live func() bool, reply func(*placementpb.MemberResult)) {
	c.decide(r, nil, live, reply)
	c.Tasks.dispatch()
}

func (c *Members) decide(r *placementpb.MemberRequest, found *findings, live func() bool, reply func(*placementpb.MemberResult)) {
	result := &placementpb.MemberResult{Id: r.Id}
	answer := func(v verdict) {
		// A refusal has the members too: it may tell a caller that its change is complete.
		result.Refused, result.Reason, result.Pending, result.Nodes = v.refusal != 0, v.refusal, v.pending, c.proposed()
		result.Message = v.message
		reply(result)
	}
	retry := func() { answer(refusal(placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING)) }
	v := c.validate(r, found)
	listing := v.refusal == 0 && r.Action == placementpb.MemberRequest_ACTION_LIST_JOBS
	switch {
	case (listing || v.survey) && c.Tasks.full():
		retry()
	case listing:
		c.Tasks.add(work{abandon: retry, run: func(s *snapshot) func() {
			jobs, members := memberJobs(s), s.records().Proposed
			return func() { reply(&placementpb.MemberResult{Id: r.Id, Jobs: jobs, Nodes: members}) }
		}})
	case v.survey:
		c.Tasks.survey(func(s *snapshot) findings { return surveyRemoval(s, r.NodeId) }, live, func(found *findings) { c.decide(r, found, live, reply) }, retry)
	case v.member == nil:
		answer(v)
	case quorumRegistered(c.view.meta.Desc, c.proposed()):
		c.propose(v.member)
		answer(v)
	default:
		retry()
	}
}

func (c *Members) validate(r *placementpb.MemberRequest, found *findings) verdict {
	member := c.proposed().Get(r.NodeId)
	switch {
	case !c.cluster.Permits(r.Permit):
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT)
	case len(c.proposed().Nodes) == 0 || c.view.meta.Desc == nil:
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING) // until the next tick
	case r.Action == placementpb.MemberRequest_ACTION_LIST_JOBS:
		return verdict{}
	case c.proposed().Removed(r.NodeId):
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_REMOVED_NODE)
	case r.Action == placementpb.MemberRequest_ACTION_ADD:
		return c.validateAdd(r, roleVoter)
	case r.Action == placementpb.MemberRequest_ACTION_ADD_LEARNER:
		return c.validateAdd(r, roleLearner)
	case r.Action == placementpb.MemberRequest_ACTION_JOIN:
		return c.validateJoin(r)
	case member == nil:
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_UNKNOWN_NODE)
	case r.Action == placementpb.MemberRequest_ACTION_UPDATE:
		return c.validateUpdate(r, member)
	case r.Action == placementpb.MemberRequest_ACTION_PROMOTE:
		return c.validatePromote(r, member)
	case r.Action == placementpb.MemberRequest_ACTION_REMOVE:
		return c.validateRemove(r, member, found)
	case r.Action == placementpb.MemberRequest_ACTION_REPLACE:
		return c.validateReplace(r, member, found)
	}
	return refusal(placementpb.RefusalReason_REFUSAL_REASON_INVALID)
}

// electorate counts members that vote and stay.
type electorate struct{ all, started, heard int }

// votersWithout counts the voting members but one, as if earlier removals were complete.
func (c *Members) votersWithout(nodeID uint64) (e electorate) {
	for _, m := range c.proposed().Nodes {
		if m.Role != roleVoter || m.NodeId == nodeID {
			continue
		}
		e.all++
		if m.Started() {
			e.started++
		}
		if c.view.member(m.NodeId).Heard {
			e.heard++
		}
	}
	return e
}

// checkPeerURLs refuses an empty list, and a URL of another member.
func (c *Members) checkPeerURLs(r *placementpb.MemberRequest) placementpb.RefusalReason {
	if len(r.PeerUrls) == 0 || r.NodeId == 0 {
		return placementpb.RefusalReason_REFUSAL_REASON_INVALID
	}
	for _, m := range c.proposed().Nodes {
		if m.NodeId != r.NodeId && slices.ContainsFunc(m.PeerUrls, func(u string) bool { return slices.Contains(r.PeerUrls, u) }) {
			return placementpb.RefusalReason_REFUSAL_REASON_PEER_URL_EXISTS
		}
	}
	return 0
}

// validateAdd makes etcd's checks, in etcd's order (etcd/M1). A node with --join is spared the one
// of who is down: it gets each vote only when it has caught up, so it never costs a quorum.
func (c *Members) validateAdd(r *placementpb.MemberRequest, role placementpb.MemberRole) verdict {
	if m := c.proposed().Get(r.NodeId); m != nil {
		if slices.Equal(m.PeerUrls, r.PeerUrls) {
			return verdict{} // the request was repeated
		}
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_MEMBER_EXISTS)
	}
	if e := c.votersWithout(0); r.Strict && e.all > 1 {
		if role == roleVoter && e.started < quorum(e.all+1) {
			return refusal(placementpb.RefusalReason_REFUSAL_REASON_NOT_ENOUGH_STARTED)
		}
		if e.heard < quorum(e.all+1) && r.Action != placementpb.MemberRequest_ACTION_JOIN {
			return refusal(placementpb.RefusalReason_REFUSAL_REASON_UNHEALTHY)
		}
	}
	if reason := c.checkPeerURLs(r); reason != 0 {
		return refusal(reason)
	}
	learners := 0
	for _, m := range c.proposed().Nodes {
		if m.Role.IsLearner() && !m.Role.Leaving() && !c.abandoned(m) {
			learners++
		}
	}
	if role == roleLearner && learners >= int(r.MaxLearners) {
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_TOO_MANY_LEARNERS)
	}
	return verdict{member: &placementpb.Node{NodeId: r.NodeId, PeerUrls: r.PeerUrls, Role: role}}
}

func (c *Members) validateUpdate(r *placementpb.MemberRequest, m *placementpb.Node) verdict {
	if reason := c.checkPeerURLs(r); reason != 0 || slices.Equal(m.PeerUrls, r.PeerUrls) {
		return verdict{refusal: reason}
	}
	m = proto.CloneOf(m)
	m.PeerUrls = r.PeerUrls
	return verdict{member: m}
}

// validatePromote makes a learner a voter in two steps (etcd/M3). The role that clients see
// changes last, and only inside a request: a success means that the votes are in place, and
// a caller that retries never finds a voter by surprise.
func (c *Members) validatePromote(r *placementpb.MemberRequest, m *placementpb.Node) verdict {
	switch m.Role {
	case rolePromoting:
		c.promotionAge[m.NodeId] = 0
		if !c.reconciler.settled(m) {
			return verdict{pending: true}
		}
		return verdict{member: withRole(m, roleVoter)}
	case roleLearner:
		if !c.reconciler.counted() {
			return refusal(placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING)
		}
		if !c.view.member(m.NodeId).Heard || !c.reconciler.settled(m) {
			return refusal(placementpb.RefusalReason_REFUSAL_REASON_LEARNER_NOT_READY)
		}
		if e := c.votersWithout(0); r.Strict && e.started+1 < quorum(e.all+1) {
			return refusal(placementpb.RefusalReason_REFUSAL_REASON_NOT_ENOUGH_STARTED)
		}
		c.promotionAge[m.NodeId] = 0
		return verdict{member: withRole(m, rolePromoting), pending: true}
	case placementpb.MemberRole_MEMBER_ROLE_LEAVING_LEARNER:
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_UNKNOWN_NODE)
	}
	return refusal(placementpb.RefusalReason_REFUSAL_REASON_NOT_LEARNER)
}

// validateRemove begins a removal, which cannot be undone (etcd/M2). With the strict check it is
// refused while it could not finish, and a caller that waits for it is told if it has come to that.
func (c *Members) validateRemove(r *placementpb.MemberRequest, m *placementpb.Node, found *findings) verdict {
	if m.Role.Leaving() {
		if h := c.reconciler.leaving[m.NodeId]; r.Strict && h.onlyLost() {
			return c.refuseLostHolder(m, h)
		}
		return verdict{pending: true}
	}
	e, learner := c.votersWithout(m.NodeId), m.Role.IsLearner()
	switch {
	case !learner && (e.started == 0 || r.Strict && e.started < quorum(e.all)):
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_NOT_ENOUGH_STARTED)
	case !r.Strict:
	case found == nil:
		return verdict{survey: true}
	case found.holdings.lost > 0:
		return c.refuseLostHolder(m, found.holdings)
	// As in etcd, a member that is down may go however many others are.
	case !learner && (found.quorumLost || e.heard < quorum(e.all) && !c.view.member(m.NodeId).Down):
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_UNHEALTHY)
	}
	if learner {
		return verdict{member: withRole(m, placementpb.MemberRole_MEMBER_ROLE_LEAVING_LEARNER), pending: true}
	}
	return verdict{member: withRole(m, placementpb.MemberRole_MEMBER_ROLE_LEAVING), pending: true}
}

func withRole(m *placementpb.Node, role placementpb.MemberRole) *placementpb.Node {
	m = proto.CloneOf(m)
	m.Role, m.AutoPromote = role, m.AutoPromote && role != roleVoter
	return m
}

// nextMembers returns a copy of the proposed members for the next generation. The first
// change records what the founders had implicitly: meta replica ids and the replica target.
func nextMembers(v *view) *placementpb.NodeList {
	before := v.records().Proposed
	next := proto.CloneOf(before)
	if next.Generation() == 0 {
		next.Header = &placementpb.MembershipHeader{
			Replicas: uint32(v.replicaTarget(before)), NextMetaReplica: uint64(len(next.Nodes) + 1), Settings: next.GetHeader().GetSettings(),
		}
		for _, m := range next.Nodes {
			m.MetaReplica = before.MetaReplica(m.NodeId)
		}
	}
	next.Header.Generation++
	return next
}

// withSettings is nextMembers with the settings that are present in changed.
func withSettings(v *view, changed *placementpb.Settings) *placementpb.NodeList {
	next := nextMembers(v)
	next.Header.Settings = cmp.Or(next.Header.Settings, &placementpb.Settings{})
	proto.Merge(next.Header.Settings, changed)
	return next
}

// propose proposes to add a member, or to replace its peer URLs and role.
func (c *Members) propose(m *placementpb.Node) {
	next := nextMembers(c.view)
	if m.Role.Leaving() {
		next.Header.FormerVoters = c.formerVoters(m.NodeId)
	}
	if known := next.Get(m.NodeId); known != nil {
		known.PeerUrls, known.Role, known.AutoPromote, known.Successor = m.PeerUrls, m.Role, m.AutoPromote, m.Successor
	} else {
		addMember(next, m)
	}
	c.cluster.ProposeMembers(next)
}

// formerVoters returns what a member's removal records as the size that the cluster has had. Removing
// a working voter of four is taken as the choice of a cluster of three.
func (c *Members) formerVoters(leaving uint64) uint32 {
	const chosen = 3
	if c.proposed().Get(leaving).GetRole() == roleVoter && c.view.member(leaving).Heard && c.votersWithout(leaving).all == chosen {
		return chosen
	}
	return uint32(census.PeakVoters(c.proposed()))
}

func addMember(next *placementpb.NodeList, m *placementpb.Node) {
	m.MetaReplica = next.Header.NextMetaReplica
	next.Header.NextMetaReplica++
	next.Nodes = meta.WithNode(next.Nodes, m)
}

// finishRemovals ends the membership of leaving nodes that have no replica left.
func (c *Members) finishRemovals() {
	for _, m := range c.proposed().Nodes {
		if m.Role.Leaving() && c.reconciler.settled(m) {
			next := nextMembers(c.view)
			next.Nodes = slices.DeleteFunc(next.Nodes, func(n *placementpb.Node) bool { return n.NodeId == m.NodeId })
			next.Header.Removed = append(next.Header.Removed, m.NodeId)
			addSuccessor(next, m, c.view.records().Version)
			c.cluster.ProposeRemoval(next, m.NodeId)
		}
	}
}

// tick promotes learners that have added themselves, and undoes promotions that nobody asks for any more.
func (c *Members) tick() {
	for _, m := range c.proposed().Nodes {
		if c.promoteJoined(m) {
			continue
		}
		if m.Role != rolePromoting {
			delete(c.promotionAge, m.NodeId)
		} else if c.promotionAge[m.NodeId]++; c.promotionAge[m.NodeId] >= c.view.cfg.PromoteTicks {
			c.propose(withRole(m, roleLearner))
		}
	}
}
