package planner

import (
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file chooses the next step of one Raft group (R12). A move takes four:
//
//	add a learner that names the old replica ─► promote it ─► demote the old ─► remove the old
//
// The descriptor shows how far a move has come, so any sequencer can finish it.

// holder is a replica with its member.
type holder struct {
	*rangepb.Replica
	member *Member
}

// census sorts the replicas of a group into those that stay and those that go.
type census struct {
	staying, outgoing []holder
	// Of the staying replicas, voters vote and are on voting members, and candidates are all
	// that are on voting members.
	voters, candidates, copies int
}

func (c *census) isOutgoing(r *rangepb.Replica) bool {
	return slices.ContainsFunc(c.outgoing, func(h holder) bool { return h.Replica == r })
}

func (l Layout) census(g *Group) (c census) {
	loser := l.loserOfMove(g)
	for _, r := range g.Desc.GetReplicas() {
		switch m := l.member(r.NodeId); {
		case m == nil:
		case m.Role.Leaving() || r == loser || l.discards(g, holder{r, m}):
			c.outgoing = append(c.outgoing, holder{r, m})
		default:
			c.staying = append(c.staying, holder{r, m})
			c.copies++
			c.candidates += count(m.Role.Votes())
			c.voters += count(m.Role.Votes() && !r.Learner)
		}
	}
	return c
}

// loserOfMove returns the replica that the move in progress removes: the old one, or the new
// one if the move is abandoned. It returns nil if there is no move.
func (l Layout) loserOfMove(g *Group) *rangepb.Replica {
	incoming, old := g.Desc.Move()
	if incoming == nil {
		return nil
	}
	to := l.member(incoming.NodeId)
	switch {
	case to == nil || !to.Role.Votes() || slices.Contains(g.Corrupt, incoming.ReplicaId):
		return incoming
	case old.Learner:
		return old
	case to.Stalled, incoming.Learner && (g.Abort || to.Draining || l.outdates(holder{incoming, to}) || l.turnedUnsafe(g, incoming, old)), l.givesUpOn(g, holder{incoming, to}):
		return incoming
	}
	return old
}

// outdates reports whether the rule no longer admits the destination of a move. A repair goes on.
func (l Layout) outdates(incoming holder) bool {
	return !l.admits(incoming.member) && incoming.Reason != rangepb.MoveReason_MOVE_REASON_NODE_DOWN
}

// turnedUnsafe reports whether a move would now lower the survival of its group, because a lost member is back or
// a label has changed. An operator's consent and a report of corruption are not stored, so such moves go on.
func (l Layout) turnedUnsafe(g *Group, incoming, old *rangepb.Replica) bool {
	silent := func(r *rangepb.Replica) bool { m := l.member(r.NodeId); return !r.Learner && (m == nil || !m.Heard) }
	if incoming.Reason == rangepb.MoveReason_MOVE_REASON_REQUESTED || incoming.Reason == rangepb.MoveReason_MOVE_REASON_CORRUPT ||
		slices.ContainsFunc(g.Desc.Replicas, silent) { // A new sequencer does not know for how long that has lasted.
		return false
	}
	before := *g
	before.Desc = &rangepb.RangeDescriptor{Start: g.Desc.Start, End: g.Desc.End, Replicas: g.Desc.Voters()}
	return l.Judge(&before, old.NodeId, l.member(incoming.NodeId))&^l.accepted(&before, old.NodeId)&LowersSurvival != 0
}

// givesUpOn reports whether a group stops waiting for a learner on an unfit member. A copy that the
// group needs goes on while no other member can take it, and so shows when the member works again.
func (l Layout) givesUpOn(g *Group, h holder) bool {
	if !h.Learner || !h.member.Unfit || !h.member.Role.Votes() || slices.Contains(g.CaughtUp, h.NodeId) {
		return false
	}
	incoming, _ := g.Desc.Move()
	needed := h.Replica != incoming || h.Reason == rangepb.MoveReason_MOVE_REASON_NODE_DOWN || h.Reason == rangepb.MoveReason_MOVE_REASON_DRAIN ||
		h.Reason == rangepb.MoveReason_MOVE_REASON_RULE
	return !l.meta && (!needed || l.Destination(g, h.NodeId) != nil)
}

// discards reports whether a replica goes without waiting for a replacement.
func (l Layout) discards(g *Group, h holder) bool {
	corrupt := slices.Contains(g.Corrupt, h.ReplicaId)
	switch {
	case h.Learner && h.member.Down && h.member.Role.Votes() && l.lacksVoters(g) && l.newHolder(g, (*Member).promoting) != nil:
		return true // or the promotion would wait for the end of another member's outage
	case h.Learner:
		return corrupt || l.givesUpOn(g, h) || h.member.Lost && h.member.Role.Votes() && l.Destination(g, h.NodeId) != nil
	case !corrupt:
		return false
	}
	// Without a spare node, a corrupt voter is removed and then added again under a new id.
	// One at a time, and never the last good copy.
	incoming, _ := g.Desc.Move()
	voters := g.Desc.Voters()
	isCorrupt := func(r *rangepb.Replica) bool { return slices.Contains(g.Corrupt, r.ReplicaId) }
	return incoming == nil && !l.HasDestination(*g, h.NodeId) && voters[slices.IndexFunc(voters, isCorrupt)] == h.Replica &&
		slices.ContainsFunc(voters, func(r *rangepb.Replica) bool { return !isCorrupt(r) })
}

// Next returns the next change of a group. If there is none, wait says whether one will be
// due when a learner has caught up. The id of a new replica is the group's next unused one.
// A group that must be cut first gets no new replica.
func (l Layout) Next(g Group) (change *rangepb.ReplicaChange, wait bool) {
	if l.Steady(&g) {
		return nil, false
	}
	if _, old := g.Desc.Move(); g.Desc.IsJoint() {
		return changeOf(rangepb.ReplicaChange_KIND_DEMOTE, old), false
	}
	l = l.For(g.Desc)
	change, wait = l.next(g)
	if change.GetKind() == rangepb.ReplicaChange_KIND_ADD_LEARNER && g.Order == nil && (g.Uncut || g.Goal.needsCut() || l.straddles) {
		return nil, false
	}
	return change, wait
}

// next is Next for a group that is not steady, under the layout of its rule.
func (l Layout) next(g Group) (change *rangepb.ReplicaChange, wait bool) {
	c := l.census(&g)
	// surplus holds a vote that its member's role does not allow. It keeps it while a
	// replacement is on the way, unless it is down: then its vote only raises the quorum.
	var surplus *rangepb.Replica
	for _, h := range slices.Concat(c.outgoing, c.staying) {
		switch {
		case h.Learner && c.isOutgoing(h.Replica):
			return changeOf(rangepb.ReplicaChange_KIND_REMOVE_LEARNER, h.Replica), false
		case h.Learner || h.member.Role.Votes() || len(g.Desc.Voters()) == 1:
		case h.member.Down:
			return changeOf(rangepb.ReplicaChange_KIND_DEMOTE, h.Replica), false
		default:
			surplus = h.Replica
		}
	}
	replacing := false
	var promoted holder
	for _, h := range c.staying {
		if h.Learner && !h.member.Down {
			due, ready := h.member.Role.Votes() && c.voters < l.voters, slices.Contains(g.CaughtUp, h.NodeId)
			if due && ready && (promoted.Replica == nil || l.crowding(g.Desc, h.member, h.NodeId) < l.crowding(g.Desc, promoted.member, promoted.NodeId)) {
				promoted = h
			}
			replacing, wait = replacing || due, wait || !ready
		}
	}
	if promoted.Replica != nil {
		return l.promotion(&g, &c, promoted.Replica), false
	}
	expected := l.expected(&g)
	if c.candidates < l.voters {
		if m := l.newHolder(&g, (*Member).votes); m != nil && c.candidates+expected < l.voters {
			return addition(&g, m, nil, 0), false
		}
		replacing = replacing || slices.ContainsFunc(l.members, func(m Member) bool {
			return m.Role.Votes() && !m.Down && l.admits(&m) && g.Desc.ReplicaOn(m.NodeID) == nil
		})
	}
	if surplus != nil && !replacing {
		return changeOf(rangepb.ReplicaChange_KIND_DEMOTE, surplus), false
	}
	if change := l.shrink(&g, &c); change != nil {
		return change, false
	}
	if c.copies < l.copies {
		if m := l.newHolder(&g, func(m *Member) bool { return !m.Role.Leaving() && (expected == 0 || m.isExpected() || !m.votes()) }); m != nil {
			return addition(&g, m, nil, 0), false
		}
	}
	if len(c.outgoing) == 0 && !replacing {
		if change := l.beginMove(&g, &c); change != nil {
			return change, false
		}
		if r := cmp.Or(l.leadingLearner(&g, &c), l.spreadingLearner(&g, &c)); r != nil {
			return changeOf(rangepb.ReplicaChange_KIND_PROMOTE, r), false
		}
	}
	return nil, wait
}

// promotion gives a learner its vote. That of a move takes over from the old replica in a joint configuration. An even
// number of voters is safer without one.
func (l Layout) promotion(g *Group, c *census, learner *rangepb.Replica) *rangepb.ReplicaChange {
	change := changeOf(rangepb.ReplicaChange_KIND_PROMOTE, learner)
	incoming, old := g.Desc.Move()
	change.Joint = l.joint && learner == incoming && !old.Learner && c.isOutgoing(old) && len(g.Desc.Voters())%2 == 1
	return change
}

// shrink takes the vote of an outgoing replica, or a vote or a learner beyond the target.
func (l Layout) shrink(g *Group, c *census) *rangepb.ReplicaChange {
	incoming, old := g.Desc.Move()
	for _, h := range c.outgoing {
		if !h.member.Role.Votes() || len(g.Desc.Voters()) == 1 {
			continue
		}
		if h.Replica == old && !c.isOutgoing(incoming) {
			needed := incoming.Learner && c.voters < l.voters
			if needed || l.member(incoming.NodeId).Down && !h.member.Down {
				continue
			}
		}
		return changeOf(rangepb.ReplicaChange_KIND_DEMOTE, h.Replica)
	}
	if c.voters > l.voters {
		return changeOf(rangepb.ReplicaChange_KIND_DEMOTE, l.leastUseful(g, c))
	}
	if c.voters == l.voters && c.copies > l.copies {
		if i := slices.IndexFunc(c.staying, holder.GetLearner); i >= 0 {
			return changeOf(rangepb.ReplicaChange_KIND_REMOVE_LEARNER, c.staying[i].Replica)
		}
	}
	return nil
}

// beginMove returns the first step of the most urgent move that has a destination.
func (l Layout) beginMove(g *Group, c *census) *rangepb.ReplicaChange {
	for _, cause := range []struct {
		reason  rangepb.MoveReason
		applies func(holder) bool
	}{
		{rangepb.MoveReason_MOVE_REASON_CORRUPT, func(h holder) bool { return slices.Contains(g.Corrupt, h.ReplicaId) }},
		{rangepb.MoveReason_MOVE_REASON_NODE_DOWN, func(h holder) bool { return h.member.Lost }},
		{rangepb.MoveReason_MOVE_REASON_DRAIN, func(h holder) bool { return h.member.Draining }},
		{rangepb.MoveReason_MOVE_REASON_RULE, func(h holder) bool { return !l.admits(h.member) }},
	} {
		for _, h := range c.staying {
			if !h.Learner && cause.applies(h) {
				if m := l.Destination(g, h.NodeId); m != nil {
					return addition(g, m, h.Replica, cause.reason)
				}
			}
		}
	}
	if o := g.Order; o != nil && g.Desc.HasVoterOn(o.From) && g.Desc.ReplicaOn(o.To) == nil {
		if m := l.member(o.To); m != nil && m.accepts() && l.judgeOrder(g, m)&^o.Accepted == 0 {
			return addition(g, m, g.Desc.ReplicaOn(o.From), o.Reason)
		}
	}
	return nil
}

// judgeOrder returns the hazards of a group's order. Its space was set aside when it was given.
func (l Layout) judgeOrder(g *Group, to *Member) Hazards {
	before := *to
	before.Room += g.Bytes
	return l.Judge(g, g.Order.From, &before)
}

// addition adds a learner on m. old is the replica that it replaces, or nil.
func addition(g *Group, m *Member, old *rangepb.Replica, reason rangepb.MoveReason) *rangepb.ReplicaChange {
	change := &rangepb.ReplicaChange{Kind: rangepb.ReplicaChange_KIND_ADD_LEARNER, NodeId: m.NodeID, ReplicaId: g.Desc.UnusedReplicaID()}
	if old != nil {
		change.Replaces, change.Reason = old.ReplicaId, reason
	}
	return change
}

func changeOf(kind rangepb.ReplicaChange_Kind, r *rangepb.Replica) *rangepb.ReplicaChange {
	return &rangepb.ReplicaChange{Kind: kind, NodeId: r.NodeId, ReplicaId: r.ReplicaId}
}
