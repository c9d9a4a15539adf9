package planner

import (
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file keeps moves out of the way of repairs. Both use the same few snapshot streams of each
// node, and a range has one move at a time.

// optional reports whether a move only improves the placement of a range that is safe.
func optional(reason rangepb.MoveReason) bool {
	switch reason {
	case rangepb.MoveReason_MOVE_REASON_ZONE, rangepb.MoveReason_MOVE_REASON_BYTES, rangepb.MoveReason_MOVE_REASON_LOAD,
		rangepb.MoveReason_MOVE_REASON_MERGE, rangepb.MoveReason_MOVE_REASON_COPYSET:
		return true
	}
	return false
}

// full reports whether a member, as it last reported, should be giving replicas away.
func (s *step) full(nodeID uint64) bool {
	i, ok := s.layout.index[nodeID]
	return ok && s.Members[i].Excess > 0
}

// repairable reports whether a range lacks working voters and can get one now. A range without a
// quorum or a destination does not count, or it would stop balancing for good.
func (s *step) repairable(g *Group) bool {
	var voters, live, working int
	copying := false
	for _, r := range g.Desc.Replicas {
		switch m := s.layout.member(r.NodeId); {
		case m == nil:
		case r.Learner:
			copying = copying || m.Role.Votes() && m.Heard && !m.Unfit && !s.full(m.NodeID)
		default:
			voters, live = voters+1, live+count(m.Heard)
			working += count(!m.Lost && !slices.Contains(g.Corrupt, r.ReplicaId))
		}
	}
	if working >= s.layout.For(g.Desc).voters || live <= voters/2 || !s.layout.MayHaveQuorum(g) {
		return false
	}
	if copying {
		return true
	}
	change, _ := s.layout.Next(g.nextCopied())
	return change != nil
}

// withLosses returns the layout in which the members that are nearly lost are lost, or nil if that changes nothing.
func (l Layout) withLosses() *Layout {
	if !slices.ContainsFunc(l.members, func(m Member) bool { return m.NearlyLost && !m.Lost }) {
		return nil
	}
	l.members = slices.Clone(l.members)
	for i := range l.members {
		m := &l.members[i]
		m.Lost = m.Lost || m.NearlyLost
	}
	return &l
}

// repairIsNear reports whether a range will get a new replica unless a member returns soon.
func (s *step) repairIsNear(r *Range) bool {
	return s.afterLosses != nil && s.afterLosses.copyIsDue(r.piece())
}

// abandonMoves gives up the moves that are still copying if their destination is full, or if they
// are optional and a repair or an urgent split is due. A move off a lost or corrupt replica is itself a repair.
// A new sequencer may begin the move of a large range before it knows the size, and that is given up too. So is one that its range has outgrown.
func (s *step) abandonMoves() {
	if !s.paced { // a forecast finishes every move
		return
	}
	var outdated []*domain
	for i := range s.Ranges {
		r := &s.Ranges[i]
		from, to := r.PendingMove()
		if to == 0 || r.Abort || slices.Contains(r.CaughtUp, to) {
			continue
		}
		var reason rangepb.MoveReason
		switch incoming, _ := r.Desc.Move(); {
		case incoming == nil:
			reason = r.Order.Reason
		case incoming.Learner:
			reason = incoming.Reason
		default:
			continue
		}
		source := s.layout.member(from)
		repairs := source == nil || source.Lost || slices.Contains(r.Corrupt, r.Desc.ReplicaOn(from).ReplicaId)
		obstructs := s.repairing || s.mustSplit(r)
		oversized := r.Uncut && r.Bytes > 4*PieceBytes && reason != rangepb.MoveReason_MOVE_REASON_REQUESTED && reason != rangepb.MoveReason_MOVE_REASON_MERGE
		outgrown := s.outgrowsCopy(i) && (optional(reason) || reason == rangepb.MoveReason_MOVE_REASON_DISK_SPACE)
		if s.full(to) || oversized || (outgrown || obstructs && optional(reason)) && !repairs {
			s.actions = append(s.actions, Action{Kind: KindAbandon, Range: i})
			if outgrown {
				outdated = append(outdated, s.domainOf[i])
			}
		}
	}
	// The draft was for smaller sizes. Its last goals would otherwise take all that is still being written.
	for i, goal := range s.goals {
		if goal != nil && goal.measure == byBytes && slices.Contains(outdated, s.domainOf[i]) {
			s.goals[i] = nil
		}
	}
}

// replaceOutgrown gives a live member the pieces of which an absent voter has missed much. A quorum that
// comes to need that voter then does not wait for them.
func (s *step) replaceOutgrown() {
	if s.Paused || s.repairing {
		return
	}
	for i := range s.Ranges {
		r := &s.Ranges[i]
		if !r.Outgrown || r.Merging || s.isPinned(i) || !s.layout.Steady(&r.Group) || !s.layout.MayHaveQuorum(&r.Group) {
			continue
		}
		_, split := s.splitOf(i)
		absent := s.layout.absentHolder(r.Desc)
		if absent == nil || split.Reason != 0 && !r.Uncuttable {
			continue
		}
		if to := s.layout.Destination(&r.Group, absent.NodeID); to != nil && s.canReceive(to) {
			detail := fmt.Sprintf("%s is down, and has missed over a quarter of its %s", absent.name(), sizeText(r.Bytes))
			s.move(i, absent, to, Cause{rangepb.MoveReason_MOVE_REASON_BYTES, detail})
		}
	}
}

// absentHolder returns a member that is down and has a replica of a steady range, or nil.
func (l Layout) absentHolder(d *rangepb.RangeDescriptor) *Member {
	for _, r := range d.Replicas {
		if m := l.member(r.NodeId); m.Down {
			return m
		}
	}
	return nil
}
