package sequencer

import (
	"fmt"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file describes the planner's work to operators. Jobs are derived, not stored.

func moveJobID(x *ledger) string                  { return fmt.Sprint("move-", x.id) }
func mergeJobID(x *ledger) string                 { return fmt.Sprint("merge-", x.id) }
func nodeJobID(kind string, nodeID uint64) string { return fmt.Sprintf("%s-%x", kind, nodeID) }

// placementStatus returns the planner's view of the cluster, with the proposed settings.
func (s *Sequencer) placementStatus(withRanges bool) *placementpb.PlacementStatus {
	r, header := &s.reconciler, s.membership.proposedHeader
	status := &placementpb.PlacementStatus{Replicas: header.GetReplicas(), Settings: header.GetSettings().WithDefaults(), Jobs: s.placementJobs()}
	if status.Replicas == 0 {
		status.Replicas = uint32(s.cfg.Replicas)
	}
	stores := map[uint64]*placementpb.StoreStatus{}
	for _, m := range r.members {
		st := r.store(m.NodeID)
		view := &placementpb.StoreStatus{
			NodeId: m.NodeID, Down: m.Down, DiskUsed: st.report.GetDiskUsed(), DiskFree: st.report.GetDiskFree(), Full: st.space().Room <= 0,
		}
		if st.down {
			view.SilentMs = uint64(s.planning.now - st.downSince)
		}
		stores[m.NodeID], status.Stores = view, append(status.Stores, view)
	}
	s.directory.all(func(x *ledger) {
		f := &x.replicas.figures
		status.Bytes += uint64(f.bytes)
		if withRanges {
			status.Ranges = append(status.Ranges, x.stats())
		}
		for _, replica := range x.desc.Replicas {
			if view := stores[replica.NodeId]; view != nil {
				view.Replicas, view.Bytes, view.WritesPerSecond = view.Replicas+1, view.Bytes+uint64(f.bytes), view.WritesPerSecond+f.writes
			}
		}
		for _, id := range x.replicas.corrupt {
			if view := stores[x.desc.Replica(id).GetNodeId()]; view != nil {
				view.Corrupt = append(view.Corrupt, &placementpb.ReplicaRef{RangeId: x.id, ReplicaId: id})
			}
		}
	})
	return status
}

// placementJobs lists the work in progress: that of the cluster, of nodes, then of ranges.
func (s *Sequencer) placementJobs() (jobs []*placementpb.PlacementJob) {
	add := func(job *placementpb.PlacementJob) {
		if job != nil {
			jobs = append(jobs, job)
		}
	}
	if s.version.proposed.Number() < placementpb.Version2 {
		return nil
	}
	if s.planning.rebalancing() {
		add(s.rebalanceJob())
	}
	add(s.shrinkJob())
	for _, m := range s.reconciler.members {
		switch {
		case m.Draining:
			add(s.drainJob(m.NodeID))
		case m.Lost && m.Role == roleVoter:
			add(s.evacuation("repair", placementpb.PlacementJob_KIND_REPAIR, rangepb.MoveReason_MOVE_REASON_NODE_DOWN, m.NodeID))
		}
	}
	var left *ledger
	s.directory.all(func(x *ledger) {
		if left != nil && left.replicas.mergeWith == x.id {
			add(s.mergeJob(left, x))
		}
		add(s.moveJob(x))
		left = x
	})
	return jobs
}

func (s *Sequencer) rebalanceJob() *placementpb.PlacementJob {
	return &placementpb.PlacementJob{
		Id: "rebalance", Kind: placementpb.PlacementJob_KIND_REBALANCE, Reason: reasonRequested, Blocked: s.rebalanceObstacle(),
		RemainingBytes: s.planning.remaining.GetRemainingBytes(), RemainingRanges: s.planning.remaining.GetRemainingRanges(),
	}
}

// shrinkJob returns the job of the ranges that have more replicas than the target, or nil.
// Ranges that have too few are part of the members' jobs.
func (s *Sequencer) shrinkJob() *placementpb.PlacementJob {
	job := &placementpb.PlacementJob{Id: "resize", Kind: placementpb.PlacementJob_KIND_RESIZE, Reason: rangepb.MoveReason_MOVE_REASON_REPLICA_TARGET}
	target := s.replicaTarget()
	if n := s.membership.proposedHeader.GetReplicas(); n > 0 {
		target = int(n)
	}
	s.directory.all(func(x *ledger) {
		if incoming, _ := x.desc.Move(); incoming == nil && len(x.desc.Replicas) > target {
			job.RemainingRanges++
		}
	})
	if job.RemainingRanges == 0 {
		return nil
	}
	return job
}

func (s *Sequencer) drainJob(nodeID uint64) *placementpb.PlacementJob {
	return s.evacuation("drain", placementpb.PlacementJob_KIND_DRAIN, rangepb.MoveReason_MOVE_REASON_DRAIN, nodeID)
}

// evacuation returns the job of moving all replicas off a node, or nil if it has none.
func (s *Sequencer) evacuation(name string, kind placementpb.PlacementJob_Kind, reason rangepb.MoveReason, nodeID uint64) *placementpb.PlacementJob {
	r := &s.reconciler
	job := &placementpb.PlacementJob{Id: nodeJobID(name, nodeID), Kind: kind, NodeId: nodeID, Reason: reason}
	s.directory.all(func(x *ledger) {
		// An open intent may be about to add a replica here.
		if x.desc.ReplicaOn(nodeID) == nil && x.replicas.intent.GetChange().GetNodeId() != nodeID {
			return
		}
		job.RemainingRanges++
		job.RemainingBytes += uint64(x.replicas.figures.bytes)
		switch {
		case job.Blocked != "":
		case !r.hasQuorum(x.desc):
			job.Blocked = fmt.Sprintf("range %d has lost its quorum", x.id)
		case !x.replicas.active && len(x.desc.Replicas) <= r.ranges.Voters() && r.ranges.Destination(new(x.group(false)), nodeID) == nil:
			job.Blocked = fmt.Sprintf("no other live node has room for range %d; add a node", x.id)
		}
	})
	if job.RemainingRanges == 0 {
		return nil
	}
	return job
}

// moveJob returns the move of a range that is ordered or in progress, or nil.
func (s *Sequencer) moveJob(x *ledger) *placementpb.PlacementJob {
	g := x.group(false)
	from, to := g.PendingMove()
	if to == 0 {
		return nil
	}
	job := &placementpb.PlacementJob{
		Id: moveJobID(x), Kind: placementpb.PlacementJob_KIND_MOVE, RangeId: x.id, NodeId: from, TargetNodeId: to,
		RemainingBytes: uint64(g.Bytes), RemainingRanges: 1,
	}
	if incoming, _ := x.desc.Move(); incoming == nil {
		job.Reason = g.Order.Reason
	} else if job.Reason = incoming.Reason; !incoming.Learner {
		job.RemainingBytes = 0
	}
	switch target, _ := s.reconciler.member(to); {
	case !s.reconciler.hasQuorum(x.desc):
		job.Blocked = fmt.Sprintf("range %d has lost its quorum", x.id)
	case target.Down:
		job.Blocked = fmt.Sprintf("node %s is down", s.label(to))
	}
	return job
}

// mergeJob returns the requested merge of two neighbours.
func (s *Sequencer) mergeJob(x, y *ledger) *placementpb.PlacementJob {
	moves := planner.Distance(x.desc, y.desc)
	return &placementpb.PlacementJob{
		Id: mergeJobID(x), Kind: placementpb.PlacementJob_KIND_MERGE, RangeId: x.id, Reason: reasonRequested, Blocked: s.mergeObstacle(x, y),
		RemainingBytes: uint64(moves) * uint64(min(x.replicas.figures.bytes, y.replicas.figures.bytes)), RemainingRanges: 1,
	}
}
