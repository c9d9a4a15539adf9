package control

import (
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file says what a range without a quorum prevents. Its replicas cannot change, so no member
// that holds one can be emptied.

// lostRemedy ends a message about such a range.
const lostRemedy = "start the nodes that are down, or see `hawser range recover` if they are gone for good"

// involves reports whether a node has a replica of a range, or may get one from the open intent.
func (x *rangeState) involves(nodeID uint64) bool {
	return x.Desc.ReplicaOn(nodeID) != nil || x.Intent.GetChange().GetNodeId() == nodeID
}

// staysLost reports whether a range has been without a quorum for long enough that a member which is
// due to get its replica stops waiting. Until then, the end of a promotion shows that the range has
// that vote. A range without a leader cannot report whether it has applied its open intent, so the
// voters before and after the intent both need a quorum.
func (v *view) staysLost(x *rangeState) bool {
	mayWork := func(r *rangepb.Replica) bool {
		return !v.member(r.NodeId).Stalled && !slices.Contains(x.corrupt, r.ReplicaId)
	}
	if x.Intent != nil {
		if after, err := x.Desc.After(x.Intent.Change); err == nil && !after.IsQuorum(mayWork) {
			return true
		}
	}
	return !x.Desc.IsQuorum(mayWork)
}

// holdings sorts the ranges that involve a node.
type holdings struct {
	healthy, lost int
	// firstLost is the id of the first one without a quorum.
	firstLost uint64
}

func holdingsOf(s *snapshot, nodeID uint64) (h holdings) {
	for _, x := range s.ranges {
		switch {
		case !x.involves(nodeID):
		case x.mayHaveQuorum(s.layout):
			h.healthy++
		default:
			if h.lost++; h.lost == 1 {
				h.firstLost = x.id()
			}
		}
	}
	return h
}

// onlyLost reports whether ranges without a quorum are all that keeps a node from being empty.
func (h holdings) onlyLost() bool { return h.lost > 0 && h.healthy == 0 }

func (h holdings) describeLost() string {
	if h.lost == 1 {
		return fmt.Sprintf("range %d, which has lost its quorum", h.firstLost)
	}
	return fmt.Sprintf("range %d and %d more, which have lost their quorum", h.firstLost, h.lost-1)
}

// surveyRemoval finds what the removal of a member needs to know: whether every Raft group keeps a live
// quorum without it, and what it holds.
func surveyRemoval(s *snapshot, nodeID uint64) findings {
	quorumLost := !s.metaLayout(s.members).SurvivesWithout(s.meta.Desc, nodeID) ||
		slices.ContainsFunc(s.ranges, func(x *rangeState) bool { return !s.layout.SurvivesWithout(x.Desc, nodeID) })
	return findings{quorumLost: quorumLost, holdings: holdingsOf(s, nodeID)}
}

// refuseLostHolder refuses to remove a member that holds a range without a quorum.
func (c *Members) refuseLostHolder(m *placementpb.Node, h holdings) verdict {
	state := "cannot be removed"
	if m.Role.Leaving() {
		state = "is still being removed"
	}
	return verdict{refusal: placementpb.RefusalReason_REFUSAL_REASON_UNHEALTHY, message: fmt.Sprintf(
		"member %s %s: it holds %s, and may have the only copy of some writes. Keep its disk, and %s",
		c.view.label(m.NodeId), state, h.describeLost(), lostRemedy)}
}
