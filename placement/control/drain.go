package control

import (
	"fmt"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// metaVotes is what drains mean for the voters of the meta group.
type metaVotes struct {
	// moving are about to lose their votes.
	moving []uint64
	// draining names the voters that are. working counts those that are up and stay.
	draining       []string
	working, total int
}

// dependOnDrained reports whether the quorum would be lost if the draining members stopped.
func (m metaVotes) dependOnDrained() bool { return len(m.draining) > 0 && m.working < quorum(m.total) }

// metaVotesOf includes the drains that are only proposed: an empty member's first answer may be its last.
func metaVotesOf(s *snapshot) (votes metaVotes) {
	members := slices.Clone(s.members)
	for i := range members {
		m := &members[i]
		m.Draining = s.records().Proposed.Get(m.NodeID).GetDraining()
		if !s.meta.Desc.HasVoterOn(m.NodeID) {
			continue
		}
		votes.total++
		if m.Draining {
			votes.draining = append(votes.draining, s.label(m.NodeID))
		} else if !m.Down && m.Role.Votes() {
			votes.working++
		}
	}
	s.metaLayout(members).Unsettled(s.plannedMeta(), func(i int) {
		if id := members[i].NodeID; s.meta.Desc.HasVoterOn(id) {
			votes.moving = append(votes.moving, id)
		}
	})
	return votes
}

// drainJob returns what remains of a node's drain, or nil. The meta group counts as its last range, while
// the node's own vote is moving, or another on which the outcome depends.
func (s *snapshot) drainJob(nodeID uint64) *placementpb.PlacementJob {
	const kind, reason = placementpb.PlacementJob_KIND_DRAIN, rangepb.MoveReason_MOVE_REASON_DRAIN
	if job := s.evacuation("drain", kind, reason, nodeID); job != nil {
		return job
	}
	votes := metaVotesOf(s)
	if slices.Contains(votes.moving, nodeID) || len(votes.moving) > 0 && votes.dependOnDrained() {
		return &placementpb.PlacementJob{Id: nodeJobID("drain", nodeID), Kind: kind, NodeId: nodeID, Reason: reason, RemainingRanges: 1}
	}
	return nil
}

// reportDrain fills in the outcome of a drain. It is done once the cluster no longer needs the node.
func reportDrain(s *snapshot, nodeID uint64, result *placementpb.PlacementResult) {
	if h := holdingsOf(s, nodeID); h.onlyLost() {
		result.Outcome = outcomeImpossible
		result.Message = fmt.Sprintf("node %s stays draining, and is empty except for %s; %s", s.label(nodeID), h.describeLost(), lostRemedy)
		return
	}
	result.Job = s.drainJob(nodeID)
	switch votes := metaVotesOf(s); {
	case result.Job != nil:
		result.Outcome = outcomePending
	case votes.dependOnDrained():
		result.Outcome = outcomeImpossible
		result.Message = fmt.Sprintf("node %s is empty and stays draining, but stopping the drained meta voters (%s) would stop the cluster: "+
			"the meta group needs %d of its %d votes for a quorum, and working nodes that are not drained have %d; "+
			"add, start or undrain a node, or remove the drained ones with `etcdctl member remove` before you stop them",
			s.label(nodeID), strings.Join(votes.draining, ", "), quorum(votes.total), votes.total, votes.working)
	case s.meta.Desc.HasVoterOn(nodeID):
		result.Message = fmt.Sprintf("node %s keeps its meta vote, which no other member can take; the quorum does not depend on it", s.label(nodeID))
	}
}
