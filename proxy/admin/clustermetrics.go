package admin

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// surveyTimeout is twice the time that a scrape waits for a node that hangs.
	surveyTimeout = 2 * time.Second
	// surveyMaxAge limits how often scrapes, which need no login, make a server ask all nodes.
	surveyMaxAge = time.Second
)

var (
	descUnavailable      = desc("hawser_cluster_ranges_unavailable", "Ranges without a majority of working voters.")
	descUnderReplicated  = desc("hawser_cluster_ranges_under_replicated", "Available ranges with fewer working voters than the target.")
	descFailuresSurvived = desc("hawser_cluster_failures_survived", "How many more nodes can fail without making anything unavailable.")
	descFailuresWanted   = desc("hawser_cluster_failures_wanted", "How many node failures the settings ask the cluster to survive.")
	descClusterMembers   = desc("hawser_cluster_members", "Members by role: voter, learner or leaving.", "role")
	descClusterNodes     = desc("hawser_cluster_nodes", "Members by state: up if they answer the sequencer's node, otherwise down.", "state")
	descClusterBytes     = desc("hawser_cluster_bytes", "Size of one copy of the data, including old versions.")
	descImbalance        = desc("hawser_cluster_imbalance_ratio", "Largest deviation of a node's bytes from the mean, as a fraction of the mean.")
	descNodeReplicas     = desc("hawser_cluster_node_replicas", "Replicas of ranges on a member.", "node", "name")
	descNodeLeaders      = desc("hawser_cluster_node_leaders", "Ranges that a member leads.", "node", "name")
	descNodeBytes        = desc("hawser_cluster_node_bytes", "Size of the replicas on a member.", "node", "name")
	descNodeUnfit        = desc("hawser_cluster_node_unfit", "1 if a member answers but makes no progress. The reason is empty otherwise.", "node", "name", "reason")
	descJobs             = desc("hawser_cluster_jobs", "Unfinished jobs.", "kind")
	descJobsBlocked      = desc("hawser_cluster_jobs_blocked", "Planner jobs that cannot make progress.")
	descJobBytes         = desc("hawser_cluster_job_remaining_bytes", "Bytes that jobs still have to copy. A move also counts in the job that it is part of.", "kind")
	descPlannerEnabled   = desc("hawser_cluster_planner_enabled", "1 if the planner repairs, splits and balances ranges. 0 with planner=off.")
)

// clusterCollector exports the cluster's status. Only the sequencer's node does, so that each
// series has one source.
type clusterCollector struct {
	status *statusService
	ready  func() bool

	mu       sync.Mutex
	surveyed time.Time
	metrics  []prometheus.Metric
}

// Collector returns the collector of the cluster's metrics. It is silent while ready returns false.
func (s *statusService) Collector(ready func() bool) prometheus.Collector {
	return &clusterCollector{status: s, ready: ready}
}

// Describe sends nothing, because the series come and go with the sequencer.
func (c *clusterCollector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c *clusterCollector) Collect(ch chan<- prometheus.Metric) {
	s := c.status
	if !c.ready() || s.Leader() != s.MemberID {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.surveyed) > surveyMaxAge {
		ctx, cancel := context.WithTimeout(context.Background(), surveyTimeout)
		defer cancel()
		c.metrics = nil
		if v, err := s.survey(ctx, false); err == nil && v.quorum {
			c.metrics = v.metrics()
		}
		c.surveyed = time.Now()
	}
	for _, m := range c.metrics {
		ch <- m
	}
}

// metrics omits what is unknown.
func (v *clusterView) metrics() (all []prometheus.Metric) {
	gauge := func(d *prometheus.Desc, value float64, labels ...string) {
		if m, err := prometheus.NewConstMetric(d, prometheus.GaugeValue, value, labels...); err == nil {
			all = append(all, m)
		}
	}
	st := v.status()
	gauge(descUnavailable, float64(st.UnavailableRanges))
	gauge(descUnderReplicated, float64(st.UnderReplicatedRanges))
	gauge(descFailuresSurvived, float64(st.FailuresSurvived))
	gauge(descPlannerEnabled, bit(st.Settings.GetPlanner()))
	if st.FailuresWanted != nil {
		gauge(descFailuresWanted, float64(*st.FailuresWanted))
	}
	up := 0.0
	roles := make(map[string]float64)
	for _, n := range st.Nodes {
		id := placementpb.NodeID(n.NodeId).String()
		up += bit(n.Alive)
		roles[n.Role]++
		gauge(descNodeReplicas, float64(n.Replicas), id, n.Name)
		gauge(descNodeUnfit, bit(n.UnfitReason != ""), id, n.Name, n.UnfitReason)
		if n.Leaders != nil {
			gauge(descNodeLeaders, float64(*n.Leaders), id, n.Name)
		}
		if n.Bytes != nil {
			gauge(descNodeBytes, float64(*n.Bytes), id, n.Name)
		}
	}
	gauge(descClusterNodes, up, "up")
	gauge(descClusterNodes, float64(len(st.Nodes))-up, "down")
	for _, role := range []string{"voter", "learner", "leaving"} {
		gauge(descClusterMembers, roles[role], role)
	}
	if st.Bytes != nil {
		gauge(descClusterBytes, float64(*st.Bytes))
		gauge(descImbalance, st.GetImbalance())
	}
	if st.Jobs == nil {
		return all
	}
	gauge(descJobs, float64(len(v.memberJobs.Jobs)), "membership")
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
		gauge(descJobs, jobs, adminpb.EnumWord(kind, "KIND_"))
		gauge(descJobBytes, bytes, adminpb.EnumWord(kind, "KIND_"))
	}
	blocked := slices.DeleteFunc(slices.Clone(v.planner.GetJobs()), func(j *placementpb.PlacementJob) bool { return j.Blocked == "" })
	gauge(descJobsBlocked, float64(len(blocked)))
	return all
}

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, labels, nil)
}

func bit(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
