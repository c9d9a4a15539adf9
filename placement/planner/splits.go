package planner

import (
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// minShare is the least part of a range that one split cuts off. A smaller piece takes several.
	minShare = 1.0 / 16
	// oneKeyShare stands for the part of a range that its first key has.
	oneKeyShare = 1e-6
	// trimmedBytes is the size up to which a hot range is moved without a look for cold keys.
	trimmedBytes = 16 << 20
)

// Split says where a range is to be cut. A replica chooses the key, unless that is given.
type Split struct {
	Key []byte
	// Share is the part of the bytes that the left side gets, or with ByLoad of the load. It is 0 if that is unknown, as for Trim.
	Share  float64
	ByLoad bool
	// KeepTransactions: the boundary must cut few transactions, since that costs CPU.
	KeepTransactions bool
	// Trim asks for a boundary between cold keys and hot ones.
	Trim bool
	// Divides: the sides are to stay apart while they are busy, although they have the same members.
	Divides bool
}

// split orders the splits that are due. A range that is being copied waits, because its new replica would need
// a second snapshot. So does one without a quorum.
func (s *step) split() {
	splits := 0
	for i := range s.Ranges {
		r := &s.Ranges[i]
		split, cause := s.splitOf(i)
		if cause.Reason == 0 || r.Merging || !s.layout.MayHaveQuorum(&r.Group) || s.isBeingCopied(r) && !r.Refused {
			continue
		}
		// A range that is only large or hot may move between two orders, since no boundary may ever divide it.
		waits := split.Key != nil || split.Trim || s.goals[i].needsCut() || s.needsPieces(i) || s.outgrowsCopy(i) || s.heat.isCoarse(r)
		ready := !r.SplitOrdered && (r.Measured || split.Key != nil)
		if ready || waits {
			s.free[i] = false
		}
		splits += count(ready)
		if ready && (!s.paced || splits <= maxSplits) {
			s.actions = append(s.actions, Action{Kind: placementpb.PlacementJob_KIND_SPLIT, Range: i, Order: Order{Cause: cause}, Split: split})
		}
	}
}

// isBeingCopied reports whether a range is being moved, or has a new replica on a live member that is still behind.
func (s *step) isBeingCopied(r *Range) bool {
	_, to := r.PendingMove()
	return to != 0 || slices.ContainsFunc(r.Desc.Replicas, func(replica *rangepb.Replica) bool {
		m := s.layout.member(replica.NodeId)
		return replica.Learner && m != nil && m.votes() && !m.Down && !slices.Contains(r.CaughtUp, replica.NodeId)
	})
}

// splitOf returns the most urgent split of a range. The reason is 0 if it needs none.
func (s *step) splitOf(i int) (Split, Cause) {
	r, goal, half := &s.Ranges[i], s.goals[i], Split{Share: 0.5}
	if inside := s.layout.BoundariesIn(r.Desc); len(inside) > 0 {
		return Split{Key: inside[len(inside)/2]}, Cause{rangepb.MoveReason_MOVE_REASON_RULE, "the prefix of a rule begins or ends in it"}
	}
	mayMove := !s.repairing || !s.layout.Steady(&r.Group)
	switch {
	case goal.needsCut() && mayMove:
		return goal.firstCut(!s.heat.linkFull), goal.Cause
	case s.needsPieces(i) && mayMove && goal == nil && s.layout.Steady(&r.Group):
		return half, Cause{rangepb.MoveReason_MOVE_REASON_BYTES, fmt.Sprintf("one of its nodes has failed for half of repair-after, and a repair copies its %s in pieces of at most %s", sizeText(r.Bytes), sizeText(PieceBytes))}
	case s.needsPieces(i) && mayMove:
		return half, Cause{rangepb.MoveReason_MOVE_REASON_BYTES, fmt.Sprintf("it has %s, and is copied in pieces of at most %s", sizeText(r.Bytes), sizeText(PieceBytes))}
	case s.Paused:
	case s.outgrowsCopy(i) && mayMove:
		return half, Cause{rangepb.MoveReason_MOVE_REASON_DISK_SPACE, fmt.Sprintf("it is to move, and the writes during a copy of its %s would not fit into its log", sizeText(r.Bytes))}
	case s.MaxBytes > 0 && r.Bytes > s.MaxBytes:
		return half, Cause{rangepb.MoveReason_MOVE_REASON_BYTES, fmt.Sprintf("it has %s, and range-max-bytes is %s", sizeText(r.Bytes), sizeText(s.MaxBytes))}
	case r.Refused, r.MaxBytes > 0 && r.Bytes > r.MaxBytes:
		return half, Cause{rangepb.MoveReason_MOVE_REASON_DISK_SPACE, fmt.Sprintf("its %s are too much for one snapshot to a member that is behind or short of space", sizeText(r.Bytes))}
	case s.needsNewLog(r):
		return Split{Key: justAfter(r.Desc.Start), Share: oneKeyShare}, Cause{rangepb.MoveReason_MOVE_REASON_BYTES, "a member that is behind needs its log, so the writes go to a new one"}
	case goal == nil && s.needsTrim(i) && !r.Fresh:
		return Split{ByLoad: true, Trim: true}, s.loadCause(r, "a saturated member, and its hot keys are to move without the cold ones")
	case r.Overloaded:
		return Split{Share: 0.5, ByLoad: true, KeepTransactions: true, Divides: true}, s.loadCause(r, "a saturated worker")
	case s.heat.needsLeaders(r) && (goal != nil || !s.needsTrim(i)):
		return Split{Share: 0.5, ByLoad: true, Divides: true}, s.loadCause(r, "a full link, so its parts need several leaders")
	}
	return Split{}, Cause{}
}

// needsNewLog reports whether nearly all keys of a range should go to a new one. Release 0.9.0 takes no key from an order.
func (s *step) needsNewLog(r *Range) bool {
	return r.BuriesSplits && r.Measured && !s.Upgrading && r.Desc.Span().Contains(justAfter(r.Desc.Start))
}

// justAfter returns a boundary close behind a key. It avoids "\x00", which etcd's requests use for the end of all keys.
func justAfter(key []byte) []byte { return append(slices.Clip(key), 1) }

// loadCause returns the cause of a split by load. on names what the range runs on.
func (s *step) loadCause(r *Range, on string) Cause {
	return Cause{rangepb.MoveReason_MOVE_REASON_LOAD, fmt.Sprintf("it has %.0f%% of the cluster's load on %s", 100*r.Load/max(s.heat.total, 1), on)}
}

// needsPieces reports whether a range is about to be copied, and is too large for that. A repair's pieces are cut
// before it is due. A forecast copies in no time, so it cuts only a range that fits nowhere.
func (s *step) needsPieces(i int) bool {
	r := &s.Ranges[i]
	if r.Bytes <= PieceBytes || r.Uncuttable {
		return false
	}
	if s.layout.Steady(&r.Group) {
		return s.paced && (s.goals[i] != nil || s.repairIsNear(r))
	}
	return s.layout.copyIsDue(r.piece()) && (s.paced || !s.layout.copyIsDue(r.whole()))
}

// outgrowsCopy reports whether a busy range that has a goal is too large for the space of its members. They would drop
// its log before the new replica has replayed it, and each further snapshot would be larger.
func (s *step) outgrowsCopy(i int) bool {
	r := &s.Ranges[i]
	return s.paced && s.goals[i] != nil && r.Load >= minLoad && r.MaxBytes > 0 && r.Bytes > r.MaxBytes/2 && !r.Uncuttable
}

// whole returns the group as if it could be copied without a cut, and piece a part of it that can.
func (g Group) whole() Group {
	g.Uncut, g.Goal = false, nil
	return g
}

func (g Group) piece() Group {
	g.Bytes = min(g.Bytes, PieceBytes)
	return g.whole()
}

// nextCopied returns what the group's next copy would carry: a piece if it is to be cut.
func (g Group) nextCopied() Group {
	if g.Uncut {
		return g.piece()
	}
	return g.whole()
}

// copyIsDue reports whether the next step of a group adds a replica.
func (l Layout) copyIsDue(g Group) bool {
	change, _ := l.Next(g)
	return change.GetKind() == rangepb.ReplicaChange_KIND_ADD_LEARNER
}
