package sequencer

import (
	"cmp"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file has the words of S: which message says what, and in which waiting
// room of speech it goes. What is about a range's leader goes through the
// range's outbox, all else does not.

// to returns a message to the node's session.
func (p *speech) to(n *node, body placementpb.FromSequencerBody) *placementpb.FromSequencer {
	return p.toSession(n.session, body)
}

func (p *speech) toSession(session uint64, body placementpb.FromSequencerBody) *placementpb.FromSequencer {
	return &placementpb.FromSequencer{ClusterId: p.clusterID, Epoch: p.epoch, Session: session, Body: body}
}

// tell sends a message that waits for nothing.
func (p *speech) tell(n *node, body placementpb.FromSequencerBody) { p.emit(n, p.to(n, body)) }

// refuse sends a refusal that a deposed S may give too, once the barrier is applied.
func (p *speech) refuse(n *node, body placementpb.FromSequencerBody, barrier uint64) {
	p.reply(n, p.to(n, body), 0, barrier)
}

// answer sends an answer once the barrier is applied, and a round has confirmed that S still leads (R1).
func (p *speech) answer(n *node, body placementpb.FromSequencerBody, barrier uint64) {
	p.reply(n, p.to(n, body), p.rounds.needed(), barrier)
}

// answerQuickly is answer, but lets the node confirm S where that saves a round.
func (p *speech) answerQuickly(n *node, body placementpb.FromSequencerBody, barrier uint64) {
	m := p.to(n, body)
	p.reply(n, m, p.confirmation(n, m), barrier)
}

// answerFollow answers a follow request that needs no entry, once it is confirmed that this sequencer leads.
func (p *speech) answerFollow(n *node, r *placementpb.FollowResult, barrier uint64) {
	p.answerQuickly(n, &placementpb.FromSequencer_Follow{Follow: r}, barrier)
}

// asker is a request that is answered later, unless its session is over by then.
type asker struct {
	node        *node
	session, id uint64
}

func askerOf(n *node, id uint64) asker { return asker{n, n.session, id} }

// waits reports whether the session is not over.
func (a asker) waits() bool { return a.node.in(a.session) }

// acknowledge answers the request whose change was just published, behind the cuts that carry it.
func (p *speech) acknowledge(by asker, body placementpb.FromSequencerBody) {
	p.replyInOrder(by.node, p.toSession(by.session, body), p.rounds.needed())
}

// hello tells a node that S of this epoch does not know its session.
func (p *speech) hello(nodeID, session uint64) {
	p.ready = append(p.ready, Envelope{nodeID, p.toSession(session, nil)})
}

// refuseSession refuses a subscription. Nothing holds this back: the reason is committed, and never changes.
func (p *speech) refuseSession(m *placementpb.ToSequencer, reason placementpb.RefusalReason) {
	body := &placementpb.FromSequencer_Node{Node: &placementpb.NodeResult{Refused: true, Reason: reason}}
	p.ready = append(p.ready, Envelope{m.NodeId, p.toSession(m.Session, body)})
}

// about says something to a leader of a range, or of one that S does not know.
func (p *speech) about(x *ledger, n *node, m *placementpb.FromSequencer) {
	if x != nil {
		p.say(&x.outbox, n, m, 0)
	} else {
		p.reply(n, m, 0, 0)
	}
}

// grantMessage is a Grant with its wrappings, allocated grantsAtOnce at a time:
// a grant lives for one trip to its range, so few of them keep the rest alive.
type grantMessage struct {
	message placementpb.FromSequencer
	body    placementpb.FromSequencer_Grant
	grant   placementpb.Grant
}

const grantsAtOnce = 16

func (p *speech) grantMessage(n *node, g *placementpb.GrantRequest) (*placementpb.FromSequencer, *placementpb.Grant) {
	if len(p.grants) == 0 {
		p.grants = make([]grantMessage, grantsAtOnce)
	}
	m := &p.grants[0]
	p.grants = p.grants[1:]
	m.message.ClusterId, m.message.Epoch, m.message.Session = p.clusterID, p.epoch, n.session
	m.message.Body = &m.body
	m.body.Grant = &m.grant
	m.grant.RangeId, m.grant.Term, m.grant.Seq, m.grant.Count = g.RangeId, g.Term, g.Seq, g.Count
	return &m.message, &m.grant
}

func (p *speech) refuseGrant(x *ledger, n *node, g *placementpb.GrantRequest, reason placementpb.RefusalReason) {
	m, grant := p.grantMessage(n, g)
	grant.Refused, grant.Reason = true, reason
	p.about(x, n, m)
}

// registered answers a registration of the session, which may be over.
func (p *speech) registered(x *ledger, n *node, session uint64, r *placementpb.Registered) {
	p.about(x, n, p.toSession(session, &placementpb.FromSequencer_Registered{Registered: r}))
}

func (p *speech) deactivated(x *ledger, n *node, d *placementpb.Deactivate, refused bool) {
	p.about(x, n, p.to(n, &placementpb.FromSequencer_Deactivated{Deactivated: &placementpb.Deactivated{RangeId: d.RangeId, Term: d.Term, Refused: refused}}))
}

// wake asks a node to load a range.
func (p *speech) wake(n *node, x *ledger) {
	p.tell(n, &placementpb.FromSequencer_Wake{Wake: &placementpb.Wake{RangeId: x.id}})
}

// refuseSplit refuses with a barrier, for BOUNDARY_EXISTS may rest on a split
// that is only proposed (I6).
func (p *speech) refuseSplit(by asker, reason placementpb.RefusalReason, barrier uint64) {
	p.reply(by.node, p.toSession(by.session, &placementpb.FromSequencer_Split{Split: &placementpb.SplitResult{Id: by.id, Refused: true, Reason: reason}}), 0, barrier)
}

// refusal returns the answer that refuses a request while R is revision, if that is all that its refusal
// takes. It returns nil for a message that has no answer: its node repeats it, or the next poll brings another.
func refusal(m *placementpb.ToSequencer, reason placementpb.RefusalReason, revision int64) placementpb.FromSequencerBody {
	switch b := m.Body.(type) {
	case *placementpb.ToSequencer_Query:
		return &placementpb.FromSequencer_Query{Query: &placementpb.QueryAnswer{Id: b.Query.Id, Refused: true, Reason: reason}}
	case *placementpb.ToSequencer_Compact:
		return compactRefusal(b.Compact, reason, revision)
	case *placementpb.ToSequencer_Auth:
		return &placementpb.FromSequencer_Auth{Auth: &placementpb.AuthResult{Id: b.Auth.Id, Refused: true, Reason: reason}}
	case *placementpb.ToSequencer_Alarm:
		return &placementpb.FromSequencer_Alarm{Alarm: &placementpb.AlarmResult{Id: b.Alarm.Id, Refused: true, Reason: reason}}
	case *placementpb.ToSequencer_Node:
		return &placementpb.FromSequencer_Node{Node: &placementpb.NodeResult{Id: b.Node.Id, Refused: true, Reason: reason}}
	case *placementpb.ToSequencer_Member:
		return &placementpb.FromSequencer_Member{Member: &placementpb.MemberResult{Id: b.Member.Id, Refused: true, Reason: reason}}
	case *placementpb.ToSequencer_Placement:
		return &placementpb.FromSequencer_Placement{Placement: &placementpb.PlacementResult{Id: b.Placement.Id, Refused: true, Reason: reason}}
	case *placementpb.ToSequencer_Upgrade:
		return &placementpb.FromSequencer_Upgrade{Upgrade: &placementpb.UpgradeResult{Id: b.Upgrade.Id, Refused: true, Reason: reason}}
	case *placementpb.ToSequencer_Times:
		return &placementpb.FromSequencer_Times{Times: &placementpb.TimesResult{Id: b.Times.Id, Refused: true, Reason: reason}}
	case *placementpb.ToSequencer_Follow:
		return followRefusal(b.Follow.Id, reason)
	case *placementpb.ToSequencer_LeaseList:
		return &placementpb.FromSequencer_Leases{Leases: &placementpb.LeaseListed{Id: b.LeaseList.Id, Refused: true, Reason: reason}}
	case *placementpb.ToSequencer_LeaseGrant, *placementpb.ToSequencer_LeaseKeepAlive, *placementpb.ToSequencer_LeaseQuery, *placementpb.ToSequencer_LeaseClose:
		return leaseRefusal(cmp.Or(m.GetLeaseGrant().GetId(), m.GetLeaseKeepAlive().GetId(), m.GetLeaseQuery().GetId(), m.GetLeaseClose().GetId()), reason)
	}
	return nil
}
