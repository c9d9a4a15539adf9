package control

import (
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file describes the work in progress to operators. Jobs are derived, not stored.

func moveJobID(x *rangeState) string              { return fmt.Sprint("move-", x.id()) }
func mergeJobID(x *rangeState) string             { return fmt.Sprint("merge-", x.id()) }
func nodeJobID(kind string, nodeID uint64) string { return fmt.Sprintf("%s-%x", kind, nodeID) }

type jobList []*placementpb.PlacementJob

// get returns a job, or nil.
func (l jobList) get(id string) *placementpb.PlacementJob {
	if i := slices.IndexFunc(l, func(job *placementpb.PlacementJob) bool { return job.Id == id }); i >= 0 {
		return l[i]
	}
	return nil
}

// status returns the planner's view of the cluster, with the proposed settings.
func (s *snapshot) status(withRanges bool) *placementpb.PlacementStatus {
	proposed := s.records().Proposed
	status := &placementpb.PlacementStatus{Replicas: uint32(s.replicaTarget(proposed)), Settings: proposed.GetHeader().GetSettings().WithDefaults(), Jobs: s.jobs()}
	status.Bottleneck, status.Rules, status.Settings.Rules = s.bottleneck(), s.ruleStatuses(), nil
	status.Settings.AskedReplicas = new(s.askedReplicas())
	stores := map[uint64]*placementpb.StoreStatus{}
	for _, m := range s.members {
		st := s.stores[m.NodeID]
		view := &placementpb.StoreStatus{
			NodeId: m.NodeID, Down: m.Down, DiskUsed: st.report.GetDiskUsed(), DiskFree: st.report.GetDiskFree(), Full: st.space().Room <= 0,
		}
		if m.Unfit {
			view.Unfit, view.UnfitReason = st.fitness.cause, st.fitness.reason
		}
		if st.down {
			view.SilentMs = uint64(s.now - st.downSince)
		}
		stores[m.NodeID], status.Stores = view, append(status.Stores, view)
	}
	for _, x := range s.ranges {
		f := &x.figures
		status.Bytes += uint64(f.bytes)
		if !f.sized {
			status.UnsizedRanges++
		} else if withRanges {
			status.Ranges = append(status.Ranges, s.stats(x))
		}
		for _, replica := range x.Desc.Replicas {
			view := stores[replica.NodeId]
			if view == nil {
				continue
			}
			view.Replicas++
			if s.member(replica.NodeId).Role.Votes() && x.lackingBytes(replica) > 0 {
				view.IncomingBytes += uint64(f.bytes)
			} else {
				view.Bytes, view.WritesPerSecond = view.Bytes+uint64(f.bytes), view.WritesPerSecond+f.writes
			}
		}
		for _, id := range x.corrupt {
			if view := stores[x.Desc.Replica(id).GetNodeId()]; view != nil {
				view.Corrupt = append(view.Corrupt, &placementpb.ReplicaRef{RangeId: x.id(), ReplicaId: id})
			}
		}
	}
	return status
}

// stats returns the figures of a range.
func (s *snapshot) stats(x *rangeState) *placementpb.RangeStats {
	f := &x.figures
	st := &placementpb.RangeStats{
		RangeId: x.id(), Epoch: x.Desc.Epoch, Bytes: uint64(f.bytes),
		WritesPerSecond: f.writes, WriteBytesPerSecond: f.writeBytes, Overloaded: s.overloaded(x), Indivisible: f.indivisible.reason,
	}
	for _, r := range f.reads {
		if x.Desc.ReplicaOn(r.nodeID) != nil {
			st.ReadsPerSecond += r.rate
			st.ReadBytesPerSecond += r.bytes
		}
	}
	return st
}

// jobs lists the planner's work in progress: that of the cluster, of nodes, then of ranges.
func (s *snapshot) jobs() (jobs jobList) {
	add := func(job *placementpb.PlacementJob) {
		if job != nil {
			jobs = append(jobs, job)
		}
	}
	if s.rebalancing() {
		add(s.rebalanceJob(s.rebalance.remaining))
	}
	add(s.shrinkJob())
	for _, m := range s.members {
		switch {
		case m.Draining:
			add(s.drainJob(m.NodeID))
		case m.Lost && m.Role == roleVoter:
			add(s.evacuation("repair", placementpb.PlacementJob_KIND_REPAIR, rangepb.MoveReason_MOVE_REASON_NODE_DOWN, m.NodeID))
		}
	}
	for i, x := range s.ranges {
		add(s.moveJob(x))
		if s.mergeRequested(i) {
			add(s.mergeJob(x, s.ranges[i+1]))
		}
	}
	return jobs
}

// rebalanceJob returns the job of a rebalance. left is its forecast, or nil.
func (s *snapshot) rebalanceJob(left *placementpb.PlacementJob) *placementpb.PlacementJob {
	return &placementpb.PlacementJob{
		Id: "rebalance", Kind: placementpb.PlacementJob_KIND_REBALANCE, Reason: reasonRequested, Blocked: rebalanceObstacle(s),
		RemainingRanges: left.GetRemainingRanges(), RemainingBytes: left.GetRemainingBytes(),
	}
}

// shrinkJob returns the job of the ranges that have more replicas than the target, or nil.
// Ranges that have too few are part of the members' jobs.
func (s *snapshot) shrinkJob() *placementpb.PlacementJob {
	job := &placementpb.PlacementJob{Id: "resize", Kind: placementpb.PlacementJob_KIND_RESIZE, Reason: rangepb.MoveReason_MOVE_REASON_REPLICA_TARGET}
	proposed := s.records().Proposed
	layout := planner.RangeLayout(s.members, s.replicaTarget(proposed)).WithRules(proposed.Rules())
	for _, x := range s.ranges {
		if incoming, _ := x.Desc.Move(); incoming == nil && len(x.Desc.Replicas) > layout.For(x.Desc).Replicas() {
			job.RemainingRanges++
		}
	}
	if job.RemainingRanges == 0 {
		return nil
	}
	return job
}

// evacuation returns the job of moving all replicas off a node, or nil if it has none.
func (s *snapshot) evacuation(name string, kind placementpb.PlacementJob_Kind, reason rangepb.MoveReason, nodeID uint64) *placementpb.PlacementJob {
	job := &placementpb.PlacementJob{Id: nodeJobID(name, nodeID), Kind: kind, NodeId: nodeID, Reason: reason}
	for _, x := range s.ranges {
		if !x.involves(nodeID) {
			continue
		}
		job.RemainingRanges++
		if move := s.moveJob(x); move.GetNodeId() == nodeID {
			job.RemainingBytes += move.RemainingBytes
		} else {
			job.RemainingBytes += uint64(x.figures.bytes)
		}
		switch {
		case job.Blocked != "":
		case !s.hasQuorum(x.Desc):
			job.Blocked = fmt.Sprintf("range %d has lost its quorum", x.id())
		case kind == placementpb.PlacementJob_KIND_DRAIN && !s.member(nodeID).Draining: // It is only proposed.
		case !x.active && len(x.Desc.Replicas) <= s.layout.For(x.Desc).Voters() && !s.layout.HasDestination(x.toCopy(false, s.now), nodeID):
			job.Blocked = fmt.Sprintf("no other live node has room for range %d%s%s; add a node", x.id(), s.underRule(x), s.exceptUnfit())
		}
	}
	if job.RemainingRanges == 0 {
		return nil
	}
	return job
}

// underRule qualifies the statement that no node can take a range.
func (v *view) underRule(x *rangeState) string {
	if rule := v.layout.RuleFor(x.Desc.Start); rule.HasLabels() {
		return " under rule " + rule.Name
	}
	return ""
}

// moveJob returns the move of a range that is ordered or in progress, or nil.
func (v *view) moveJob(x *rangeState) *placementpb.PlacementJob {
	g := x.group(false)
	from, to := g.PendingMove()
	if to == 0 {
		return nil
	}
	job := &placementpb.PlacementJob{
		Id: moveJobID(x), Kind: placementpb.PlacementJob_KIND_MOVE, RangeId: x.id(), NodeId: from, TargetNodeId: to,
		RemainingBytes: uint64(g.Bytes), TotalBytes: uint64(g.Bytes), RemainingRanges: 1,
	}
	if incoming, _ := x.Desc.Move(); incoming == nil {
		job.Reason = g.Order.Reason
	} else {
		job.Reason, job.RemainingBytes = incoming.Reason, uint64(x.lackingBytes(incoming))
	}
	job.Detail = v.moveDetail(x, from, job.Reason)
	switch target := v.member(to); {
	case !v.hasQuorum(x.Desc):
		job.Blocked = fmt.Sprintf("range %d has lost its quorum", x.id())
	case target.Unfit:
		job.Blocked = fmt.Sprintf("node %s %s", v.label(to), v.unfit(to, x))
	case target.Down:
		job.Blocked = fmt.Sprintf("node %s is down", v.label(to))
	}
	return job
}

// mergeJob returns the requested merge of two neighbours.
func (v *view) mergeJob(x, y *rangeState) *placementpb.PlacementJob {
	moves := planner.Distance(x.Desc, y.Desc)
	return &placementpb.PlacementJob{
		Id: mergeJobID(x), Kind: placementpb.PlacementJob_KIND_MERGE, RangeId: x.id(), Reason: reasonRequested, Blocked: v.mergeObstacle(x, y),
		RemainingBytes: uint64(moves) * uint64(min(x.figures.bytes, y.figures.bytes)), RemainingRanges: 1,
	}
}

// memberJobs lists the members whose replicas still have to change.
func memberJobs(s *snapshot) (jobs []*placementpb.Job) {
	counts := countUnsettled(s)
	s.metaLayout(s.members).Unsettled(s.plannedMeta(), func(i int) { counts[i]++ })
	for i, m := range s.members {
		kind := placementpb.Job_KIND_REPLICATE
		switch {
		case m.Role.Leaving():
			kind = placementpb.Job_KIND_REMOVE
		case m.Role == rolePromoting:
			kind = placementpb.Job_KIND_PROMOTE
		case counts[i] == 0:
			continue
		}
		jobs = append(jobs, &placementpb.Job{
			Kind: kind, NodeId: m.NodeID, Remaining: uint64(counts[i]), Total: uint64(len(s.ranges) + 1),
			Started: s.records().Committed.Get(m.NodeID).Started(), Down: m.Down,
		})
	}
	return jobs
}
