package admin

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// surveyTimeout is twice the time that a scrape waits for a node that hangs.
	surveyTimeout = 2 * time.Second
	// surveyMaxAge limits how often scrapes, which need no login, make a server ask all nodes.
	surveyMaxAge = time.Second
)

// statusMetrics exports the state of the cluster as metrics.
type statusMetrics struct {
	memberID uint64
	leader   func() uint64
	surveyor *surveyor
}

// Collector returns the collector of the cluster's status. Only the sequencer's node exports that, so that each
// series has one source. It is silent while ready returns false.
func (s *statusMetrics) Collector(ready func() bool) logging.Collector {
	var (
		mu       sync.Mutex
		surveyed time.Time
		view     *clusterView
		// summary is nil unless the last survey has found a quorum.
		summary *adminpb.ClusterStatusResponse
	)
	return func(out logging.Samples) {
		if !ready() || s.leader() != s.memberID {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		if time.Since(surveyed) > surveyMaxAge {
			ctx, cancel := context.WithTimeout(context.Background(), surveyTimeout)
			defer cancel()
			view, summary = nil, nil
			v, err := s.surveyor.survey(ctx, false)
			if err == nil && v.quorum {
				view, summary = v, v.status()
			}
			surveyed = time.Now()
		}
		if summary != nil {
			view.collect(out, summary)
		}
	}
}

// collect exports the view and its summary. It omits what is unknown.
func (v *clusterView) collect(out logging.Samples, st *adminpb.ClusterStatusResponse) {
	out.Gauge("hawser_cluster_ranges_unavailable", "Ranges without a majority of working voters.", float64(st.UnavailableRanges))
	out.Gauge("hawser_cluster_ranges_under_replicated", "Available ranges with fewer working voters than the target.", float64(st.UnderReplicatedRanges))
	out.Gauge("hawser_cluster_failures_survived", "How many more nodes can fail without making anything unavailable.", float64(st.FailuresSurvived))
	out.Flag("hawser_cluster_planner_enabled", "1 if the planner repairs, splits and balances ranges. 0 with planner=off.", st.Settings.GetPlanner())
	if st.FailuresWanted != nil {
		out.Gauge("hawser_cluster_failures_wanted", "How many node failures the settings ask the cluster to survive.", float64(*st.FailuresWanted))
	}
	up := 0.0
	roles := make(map[string]float64)
	for _, n := range st.Nodes {
		id := placementpb.NodeID(n.NodeId).String()
		up += bit(n.Alive)
		roles[n.Role]++
		out.Gauge("hawser_cluster_node_replicas", "Replicas of ranges on a member.", float64(n.Replicas), "node", id, "name", n.Name)
		out.Flag("hawser_cluster_node_unfit", "1 if a member answers but makes no progress. The reason is empty otherwise.", n.UnfitReason != "", "node", id, "name", n.Name, "reason", n.UnfitReason)
		if n.Leaders != nil {
			out.Gauge("hawser_cluster_node_leaders", "Ranges that a member leads.", float64(*n.Leaders), "node", id, "name", n.Name)
		}
		if n.Bytes != nil {
			out.Gauge("hawser_cluster_node_bytes", "Size of the replicas on a member.", float64(*n.Bytes), "node", id, "name", n.Name)
		}
	}
	for state, nodes := range map[string]float64{"up": up, "down": float64(len(st.Nodes)) - up} {
		out.Gauge("hawser_cluster_nodes", "Members by state: up if they answer the sequencer's node, otherwise down.", nodes, "state", state)
	}
	for _, role := range []string{"voter", "learner", "leaving"} {
		out.Gauge("hawser_cluster_members", "Members by role: voter, learner or leaving.", roles[role], "role", role)
	}
	if st.Bytes != nil {
		out.Gauge("hawser_cluster_bytes", "Size of one copy of the data, including old versions.", float64(*st.Bytes))
		out.Gauge("hawser_cluster_imbalance_ratio", "Largest deviation of a node's bytes from the mean, as a fraction of the mean.", st.GetImbalance())
	}
	for _, s := range v.planner.GetRules() {
		broken := s.Broken != "" && len(st.Rules) > 0 // Other problems stand for a plain default rule.
		out.Flag("hawser_cluster_rule_broken", "1 if the planner cannot bring the ranges into line with a placement rule.", broken, "rule", s.Rule.GetName())
		out.Gauge("hawser_cluster_rule_pending_ranges", "Ranges that do not yet obey their placement rule.", float64(s.PendingRanges), "rule", s.Rule.GetName())
	}
	if st.Jobs == nil {
		return
	}
	unfinished := func(kind string, jobs float64) {
		out.Gauge("hawser_cluster_jobs", "Unfinished jobs.", jobs, "kind", kind)
	}
	unfinished("membership", float64(len(v.memberJobs.Jobs)))
	for number := range placementpb.PlacementJob_Kind_name {
		kind := placementpb.PlacementJob_Kind(number)
		if kind == placementpb.PlacementJob_KIND_UNSPECIFIED {
			continue
		}
		var jobs, bytes float64
		for _, j := range v.planner.GetJobs() {
			if j.Kind == kind {
				jobs, bytes = jobs+1, bytes+float64(j.RemainingBytes)
			}
		}
		unfinished(adminpb.EnumWord(kind, "KIND_"), jobs)
		out.Gauge("hawser_cluster_job_remaining_bytes", "Bytes that jobs still have to copy. A move also counts in the job that it is part of.", bytes, "kind", adminpb.EnumWord(kind, "KIND_"))
	}
	blocked := slices.DeleteFunc(slices.Clone(v.planner.GetJobs()), func(j *placementpb.PlacementJob) bool { return j.Blocked == "" })
	out.Gauge("hawser_cluster_jobs_blocked", "Planner jobs that cannot make progress.", float64(len(blocked)))
}

func bit(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
