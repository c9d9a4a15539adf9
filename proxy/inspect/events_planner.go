package inspect

import (
	"fmt"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file logs why the planner acts, and when its work ends. Only the sequencer's node knows the figures, so only its log has them.

// Decided logs a move, a split or a merge that the planner has begun on this member.
func (l *EventLog) Decided(job *placementpb.PlacementJob) {
	l.mu.Lock()
	defer l.mu.Unlock()
	kind, what := split, fmt.Sprintf("splits range %d", job.RangeId)
	switch members := l.mu.known.members; job.Kind {
	case placementpb.PlacementJob_KIND_MOVE:
		kind, what = move, fmt.Sprintf("moves range %d from %s to %s", job.RangeId, nameOf(members, job.NodeId), nameOf(members, job.TargetNodeId))
	case placementpb.PlacementJob_KIND_MERGE:
		kind, what = merge, fmt.Sprintf("merges range %d with the next", job.RangeId)
	}
	reason := adminpb.EnumWord(job.Reason, "MOVE_REASON_")
	if job.Detail != "" {
		reason += ": " + job.Detail
	}
	// An order that is repeated would push the other events out.
	e := l.event(kind, job.TargetNodeId, false, "The planner %s (%s).", what, reason)
	if last := l.lastLocked(kind, func(*adminpb.ClusterEvent) bool { return true }); last.GetMessage() != e.Message {
		l.addLocked(e)
	}
}

// RebalanceEnded logs the end of a rebalance that this member's sequencer has run. stoppedBy is empty if it is complete.
func (l *EventLog) RebalanceEnded(stoppedBy string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if stoppedBy == "" {
		l.addLocked(l.event(rebalance, 0, false, "The rebalance has finished."))
		return
	}
	l.addLocked(l.event(rebalance, 0, false, "The rebalance has stopped: %s.", stoppedBy))
}

// noteDrains logs the members whose drain has ended since the last cut.
func (s *clusterState) noteDrains(note note) {
	drained := map[uint64]bool{}
	for _, m := range s.members.GetNodes() {
		if !m.Draining {
			continue
		}
		if drained[m.NodeId] = s.drained[m.NodeId] || !s.hasReplicaOn(m.NodeId); drained[m.NodeId] && !s.drained[m.NodeId] {
			note(membership, m.NodeId, "Member %s is drained, and holds no ranges.", nameOf(s.members, m.NodeId))
		}
	}
	s.drained = drained
}

func (s *clusterState) hasReplicaOn(node uint64) bool {
	for _, d := range s.ranges { // in any order: any will do
		if d.ReplicaOn(node) != nil {
			return true
		}
	}
	return false
}
