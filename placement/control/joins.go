package control

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file has the changes of members that a node with --join asks for.

// validateJoin adds a learner that promotes itself, unless a member is waiting for the node. An
// unstarted voter of the meta group is a founder that may have voted, so it must be replaced.
func (c *Members) validateJoin(r *placementpb.MemberRequest) verdict {
	urls := slices.Sorted(slices.Values(r.PeerUrls))
	for _, m := range c.proposed().Nodes {
		if slices.Equal(slices.Sorted(slices.Values(m.PeerUrls)), urls) &&
			!m.Started() && !m.Role.Leaving() && c.proposed().Generation() > 0 && !c.view.meta.Desc.HasVoterOn(m.NodeId) {
			return verdict{}
		}
	}
	if reason := c.checkPeerURLs(r); reason != 0 {
		return refusal(reason)
	}
	v := c.validateAdd(r, roleLearner)
	if v.member != nil {
		v.member.AutoPromote = true
	}
	return v
}

// validateReplace begins the removal of a member that has lost its data. It is always strict.
func (c *Members) validateReplace(r *placementpb.MemberRequest, m *placementpb.Node, found *findings) verdict {
	switch {
	case m.Role.Leaving():
		return verdict{pending: true}
	case r.Successor == 0 || c.proposed().Get(r.Successor) != nil || c.proposed().Removed(r.Successor):
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_INVALID)
	case !c.view.member(m.NodeId).Down:
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_MEMBER_ALIVE)
	case found == nil: // A learner whose promotion had begun has votes, too.
		return verdict{survey: true}
	case found.holdings.lost > 0:
		return c.refuseLostHolder(m, found.holdings)
	case found.quorumLost:
		return refusal(placementpb.RefusalReason_REFUSAL_REASON_UNHEALTHY)
	}
	v := c.validateRemove(&placementpb.MemberRequest{Strict: true}, m, found)
	if v.member != nil {
		v.member.Successor, v.member.AutoPromote = r.Successor, m.AutoPromote || m.Role == roleVoter
	}
	return v
}

// addSuccessor gives the place of a replaced member to a new learner, regardless of --max-learners.
// So a voter comes back as a voter, and an operator's learner as a learner. Once labels can be changed, it inherits them.
func addSuccessor(next *placementpb.NodeList, m *placementpb.Node, version placementpb.Version) {
	if m.Successor == 0 || next.Get(m.Successor) != nil || next.Removed(m.Successor) {
		return
	}
	successor := &placementpb.Node{NodeId: m.Successor, PeerUrls: m.PeerUrls, Role: roleLearner, AutoPromote: m.AutoPromote}
	if version >= placementpb.RulesVersion {
		successor.Zone, successor.Labels, successor.ConfiguredLabels = m.Zone, m.Labels, m.ConfiguredLabels
	}
	addMember(next, successor)
}

// abandoned reports whether a learner that added itself has been down for so long that it should
// not keep others from joining.
func (c *Members) abandoned(m *placementpb.Node) bool {
	return m.AutoPromote && c.view.member(m.NodeId).Stalled
}

// promoteJoined takes the next step in the promotion of a learner that added itself, and reports
// whether there was one.
func (c *Members) promoteJoined(m *placementpb.Node) bool {
	if !m.AutoPromote || !m.Started() || !c.view.member(m.NodeId).Heard {
		return false
	}
	v := c.validatePromote(&placementpb.MemberRequest{Strict: true}, m)
	if v.member != nil {
		c.propose(v.member)
	}
	return v.member != nil
}
