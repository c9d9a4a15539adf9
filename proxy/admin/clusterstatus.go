package admin

import (
	"cmp"
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/availability"
	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/inspect"
)

// clusterView is everything that a server could find out about the cluster.
type clusterView struct {
	id         uint64
	nodes      *placementpb.NodeList
	ranges     []*rangepb.RangeDescriptor
	metaVoters []uint64
	alarms     []*pb.AlarmMember
	// version is the cluster's.
	version placementpb.Version
	// loads has the nodes that answered.
	loads     map[uint64]*placementpb.NodeLoad
	quorum    bool
	sequencer uint64
	// planner and memberJobs are nil if the sequencer did not supply them.
	planner    *placementpb.PlacementStatus
	memberJobs *placementpb.MemberResult
	// backup is nil while scheduled backups are off.
	backup *adminpb.BackupStatus
	// follow is nil unless the cluster is a follower or is fenced.
	follow *adminpb.FollowStatus
	// moves are the tenants that follow a source.
	moves []*adminpb.TenantMove
	// tls is only collected for ClusterStatus.
	tls []*adminpb.ServerTLS
	// proxies are only collected for ClusterStatus and Overview.
	proxies []*adminpb.ServerAnswer
	// rulesOfHidden has the rule of each range by its id, once hideKeys has replaced the bounds. It is nil before.
	rulesOfHidden map[uint64]*placementpb.Rule
}

// statusService shows the state of the cluster to root and to operators.
type statusService struct {
	access    Access
	surveyor  *surveyor
	inspector *inspect.Inspector
	history   *usage.Cluster
}

// ClusterStatus summarizes the cluster. It needs no quorum: it asks the sequencer and all nodes
// at once, and reports what it knows when half of the caller's time has passed.
func (s *statusService) ClusterStatus(ctx context.Context, _ *adminpb.ClusterStatusRequest) (*adminpb.ClusterStatusResponse, error) {
	hideKeys, err := checkViewer(ctx, s.access)
	if err != nil {
		return nil, err
	}
	asking, cancel := halfDeadline(ctx, answerTimeout)
	defer cancel()
	files := make(chan []*adminpb.ServerTLS, 1)
	go func() { files <- s.inspector.TLS(asking) }()
	v, err := s.surveyor.survey(ctx, false)
	tls := <-files
	if err != nil {
		return nil, err
	}
	var servers []*adminpb.ServerAnswer
	for _, files := range tls {
		servers = append(servers, files.Server)
	}
	v.tls, v.proxies = tls, s.inspector.ProxiesAmong(servers)
	if hideKeys {
		v.hideKeys()
	}
	resp := v.status()
	if slices.ContainsFunc(resp.Problems, isShortOfSpace) {
		resp.Problems = append(resp.Problems, s.spaceProblems(ctx, resp.Problems)...)
	}
	return resp, nil
}

// status summarizes the view.
func (v *clusterView) status() *adminpb.ClusterStatusResponse {
	resp := &adminpb.ClusterStatusResponse{
		Health: "healthy", ClusterId: v.id, ClusterVersion: uint32(v.version), Quorum: v.quorum, SequencerNodeId: v.sequencer,
		Ranges: uint64(len(v.ranges)), Nodes: v.nodeStatuses(), Backup: v.backup, Follow: v.follow, MetaVoters: v.metaVoters,
		Settings: v.settings(), Scrub: v.scrubStatus(), TenantMoves: v.moves, Tls: v.tls,
		Rules: v.rules(), ZoneFailuresSurvived: v.zoneFailuresSurvived(), Proxies: v.proxies,
	}
	if v.sized() {
		resp.Bytes, resp.Imbalance = &v.planner.Bytes, new(imbalance(resp.Nodes))
	}
	if v.planner != nil {
		resp.Bottleneck = bottleneckOf(v.planner.Bottleneck)
	}
	if v.quorum && v.memberJobs != nil && v.planner != nil {
		resp.Jobs = new(uint64(len(v.memberJobs.Jobs) + len(v.planner.GetJobs())))
	}
	r := v.replication()
	for _, n := range resp.Nodes {
		n.CatchingUp = r.report.CatchingUp[n.NodeId]
	}
	resp.UnavailableRanges, resp.UnderReplicatedRanges = uint64(len(r.unavailable)), uint64(len(r.underReplicated))
	var meta, ranges uint32
	if v.quorum {
		meta, ranges = uint32(max(0, r.metaMargin)), uint32(max(0, r.rangeMargin))
	}
	resp.FailuresSurvived, resp.MetaFailuresSurvived, resp.RangeFailuresSurvived = min(meta, ranges), &meta, &ranges
	resp.FailuresWanted = r.tolerance.failuresWanted(r.goals)
	resp.Fence = r.report.Fence
	resp.Problems = v.problems(resp, r)
	if len(resp.Problems) > 0 {
		resp.Health = "degraded"
		if resp.Problems[0].Critical {
			resp.Health = "unavailable"
		}
	}
	switch {
	case resp.Fence != nil:
		resp.Unknown = []string{"Sizes, balance and jobs are unknown until the sequencer serves."}
	case !v.quorum:
		resp.Unknown = []string{
			"Sizes, balance and jobs are unknown without a quorum.",
			"So is whether the nodes that answer have caught up. A range counts as available if most of its voters answer.",
			"Members, ranges and settings are the last that this server has seen. If it is cut off, the other nodes may be working.",
		}
	case resp.Jobs == nil:
		resp.Unknown = []string{"The sequencer did not report sizes or jobs in time."}
	case !v.sized():
		resp.Unknown = []string{"Sizes and balance are unknown until every range has been reported to the sequencer."}
	}
	return resp
}

// sized reports whether the planner's sums cover all ranges. Those of a new sequencer do not at first.
func (v *clusterView) sized() bool { return v.planner != nil && v.planner.UnsizedRanges == 0 }

// settings returns the sequencer's settings, or else the last that this server has seen.
func (v *clusterView) settings() *adminpb.ClusterSettings {
	if v.planner == nil {
		return lastKnownSettings(v.nodes)
	}
	return clusterSettings(v.planner.Replicas, v.planner.Settings)
}

// scrubStatus sums up the nodes' reports. It returns nil if there is none.
func (v *clusterView) scrubStatus() (sum *adminpb.ScrubStatus) {
	for _, load := range v.loads {
		s := load.GetScrub()
		if s == nil {
			continue
		}
		sum = cmp.Or(sum, &adminpb.ScrubStatus{})
		if sum.PendingReplicas += s.PendingReplicas; s.OldestUnixMs != 0 {
			sum.OldestUnixMs = min(cmp.Or(sum.OldestUnixMs, s.OldestUnixMs), s.OldestUnixMs)
		}
	}
	return sum
}

// store returns the planner's view of a node, or nil.
func (v *clusterView) store(node uint64) *placementpb.StoreStatus {
	for _, store := range v.planner.GetStores() {
		if store.NodeId == node {
			return store
		}
	}
	return nil
}

// replicaCounts returns how many replicas of some ranges each node has.
func replicaCounts(ranges []*rangepb.RangeDescriptor) map[uint64]uint64 {
	counts := make(map[uint64]uint64)
	for _, r := range ranges {
		for _, replica := range r.Replicas {
			counts[replica.NodeId]++
		}
	}
	return counts
}

// nodeStatuses joins what each member says with what the planner knows of it.
func (v *clusterView) nodeStatuses() (nodes []*adminpb.NodeStatus) {
	replicas := replicaCounts(v.ranges)
	for _, m := range v.nodes.GetNodes() {
		n := &adminpb.NodeStatus{NodeId: m.NodeId, Name: m.Name, Release: m.Version, Zone: m.Zone, Role: roleWord(m.Role), Draining: m.Draining, Replicas: replicas[m.NodeId]}
		n.Labels = placementpb.FormatLabels(m.AllLabels())
		if load := v.loads[m.NodeId]; load != nil {
			n.Alive, n.Leaders, n.DiskUsed, n.DiskFree = true, new(uint64(len(load.Leads))), &load.DiskUsed, &load.DiskFree
			n.ClockSkewMs = load.ClockSkewMs
		}
		store := v.store(m.NodeId)
		n.UnfitReason = store.GetUnfitReason()
		if store != nil && v.sized() {
			n.Bytes, n.WritesPerSecond, n.IncomingBytes = &store.Bytes, &store.WritesPerSecond, &store.IncomingBytes
		}
		if u := v.loads[m.NodeId].GetUtilization(); u != nil {
			peak := load.PeakOf(u)
			n.LoadPercent, n.LoadResource = new(uint32(peak.Percent)), string(peak.Resource)
		}
		if v.loads[m.NodeId].GetDiskStalled() {
			n.UnfitReason = placementpb.UnfitDiskStalled
		}
		nodes = append(nodes, n)
	}
	return nodes
}

// roleWord names a role for operators.
func roleWord(role placementpb.MemberRole) string {
	switch {
	case role.Leaving():
		return "leaving"
	case role.IsLearner():
		return "learner"
	}
	return "voter"
}

func imbalance(nodes []*adminpb.NodeStatus) float64 {
	var sizes []float64
	total := 0.0
	for _, n := range nodes {
		if n.Alive && !n.Draining && n.Role == "voter" {
			sizes = append(sizes, float64(n.GetBytes()))
			total += float64(n.GetBytes())
		}
	}
	if total == 0 {
		return 0
	}
	mean := total / float64(len(sizes))
	return max(slices.Max(sizes)-mean, mean-slices.Min(sizes)) / mean
}

// replication is the state of all Raft groups.
type replication struct {
	tolerance tolerance
	// goals are those of the rules, by name.
	goals map[string]replicaGoal
	// underReplicated ranges have fewer working voters than their goal's target, or than it needs. repairable are the former.
	unavailable, underReplicated, repairable []uint64
	// metaMargin is the number of working voters above a majority in the meta group, and rangeMargin
	// the least in any range. A node that is catching up or has a stalled disk counts in no group.
	metaMargin, rangeMargin int
	// lostOn has, for each node with a replica of a range whose majority is down or corrupt, the first
	// such range.
	lostOn map[uint64]uint64
	// report says what is unavailable, and why.
	report availability.Report
}

// replication counts the voters that answer and are neither corrupt nor behind. If a rule's number
// of replicas is unknown, each range's own voters are its target.
func (v *clusterView) replication() replication {
	settings := v.settings()
	voting := placementpb.NonLearners(v.nodes.GetNodes())
	survey := availability.Survey{Members: v.nodes, MetaVoters: v.metaVoters, Ranges: v.ranges, Loads: v.loads, Serving: v.quorum}
	r := replication{rangeMargin: len(voting), lostOn: map[uint64]uint64{}, report: survey.Diagnose()}
	r.tolerance = toleranceOf(v.nodes, settings)
	r.goals = v.replicaGoals(settings, r.tolerance)
	for x := range survey.RangeStates() {
		r.rangeMargin = min(r.rangeMargin, x.CaughtUp-x.Majority())
		if reason := x.Reason(); reason == availability.NodesDown || reason == availability.ReplicaCorrupt {
			for _, replica := range x.Desc.Replicas {
				r.lostOn[replica.NodeId] = cmp.Or(r.lostOn[replica.NodeId], x.Desc.RangeId)
			}
		}
		goal := r.goals[v.ruleOf(x.Desc).Name]
		switch id := x.Desc.RangeId; {
		case x.Reason() != "" || slices.Contains(r.report.Fence.GetRangeIds(), id):
			r.unavailable = append(r.unavailable, id)
		case x.Working < cmp.Or(goal.target, x.Voters):
			r.underReplicated = append(r.underReplicated, id)
			r.repairable = append(r.repairable, id)
		case x.Working < goal.needed:
			r.underReplicated = append(r.underReplicated, id)
		}
	}
	// If the meta group's voters are unknown, every silent member is taken to be one of them.
	if len(v.metaVoters) > 0 {
		voting = v.metaVoters
	}
	size := min(len(voting), max(placementpb.MaxMetaVoters, len(v.metaVoters)))
	r.metaMargin = size - (size/2 + 1)
	for _, node := range voting {
		if !v.works(node) {
			r.metaMargin--
		}
	}
	return r
}

// works reports whether a node answers, has caught up, and has a disk that is not stalled.
func (v *clusterView) works(node uint64) bool {
	load := v.loads[node]
	return load != nil && !load.CatchingUp && !load.DiskStalled
}
