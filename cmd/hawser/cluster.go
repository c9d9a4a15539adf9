package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/internal/availability"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func clusterCommand(a *app) *cobra.Command {
	cmd := group("cluster", "Show the state of the cluster, and change its settings", "")
	e := a.newEnv(cmd)
	var all bool
	status := &cobra.Command{
		Use:   "status",
		Short: "Show nodes, size, balance and problems",
		Long:  `The command needs no quorum. It exits with 0 whenever a server answers; scripts read "health" in the JSON.`,
		Args:  cobra.NoArgs,
		RunE: showing(e, (*admin).ClusterStatus, func(resp *adminpb.ClusterStatusResponse) {
			st := clusterStatusOf(resp)
			e.out.json(st)
			st.printText(&e.out, all)
		}),
	}
	status.Flags().BoolVar(&all, "all", false, "list every node and problem of a large cluster")
	a.addWithOutput(cmd, status, clusterEventsCommand(e), clusterGetCommand(e), clusterSetCommand(e))
	return cmd
}

// The JSON of `cluster status`. What is unknown is null.
type (
	clusterStatusJSON struct {
		Health                string           `json:"health"`
		ClusterID             uint64           `json:"cluster_id"`
		ClusterVersion        uint32           `json:"cluster_version"`
		Quorum                bool             `json:"quorum"`
		SequencerNodeID       uint64           `json:"sequencer_node_id"`
		MetaVoters            []uint64         `json:"meta_voters"`
		Nodes                 []nodeStatusJSON `json:"nodes"`
		Ranges                uint64           `json:"ranges"`
		UnavailableRanges     uint64           `json:"unavailable_ranges"`
		UnderReplicatedRanges uint64           `json:"under_replicated_ranges"`
		FailuresSurvived      uint32           `json:"failures_survived"`
		Bytes                 *uint64          `json:"bytes"`
		Imbalance             *float64         `json:"imbalance"`
		Jobs                  *uint64          `json:"jobs"`
		Settings              settingsJSON     `json:"settings"`
		Problems              []problemJSON    `json:"problems"`
		Unknown               []string         `json:"unknown"`
		MetaFailuresSurvived  uint32           `json:"meta_failures_survived"`
		RangeFailuresSurvived uint32           `json:"range_failures_survived"`
		// FailuresWanted is null if the setting replicas is unknown.
		FailuresWanted *uint32 `json:"failures_wanted"`
		// Fence is null unless a new sequencer waits before it serves.
		Fence *fenceJSON `json:"fence"`
		// Backup is null while scheduled backups are off.
		Backup *backupStatusJSON `json:"backup"`
		// Follow is null unless the cluster is a follower or is fenced.
		Follow *followStatusJSON `json:"follow"`
		// Scrub is null if no node reports on it.
		Scrub *scrubStatusJSON `json:"scrub"`
		// Bottleneck is null while no node is saturated.
		Bottleneck *bottleneckJSON `json:"bottleneck"`
		Warnings   []problemJSON   `json:"warnings"`
		TLSFiles   []tlsFileJSON   `json:"tls_files"`
	}
	tlsFileJSON struct {
		ServerID      uint64   `json:"server_id"`
		Server        string   `json:"server"`
		Proxy         bool     `json:"proxy"`
		Flag          string   `json:"flag"`
		Path          string   `json:"path"`
		SHA256        []string `json:"sha256"`
		ExpiresUnixMs int64    `json:"expires_unix_ms,omitempty"`
		Rejected      string   `json:"rejected,omitempty"`
		Fault         string   `json:"fault,omitempty"`
	}
	bottleneckJSON struct {
		NodeID   uint64 `json:"node_id"`
		Resource string `json:"resource"`
		Percent  uint32 `json:"percent"`
		Cause    string `json:"cause"`
		RangeID  uint64 `json:"range_id,omitempty"`
		Advice   string `json:"advice"`
	}
	nodeStatusJSON struct {
		ID              uint64   `json:"id"`
		Name            string   `json:"name"`
		Zone            string   `json:"zone"`
		Role            string   `json:"role"`
		Draining        bool     `json:"draining"`
		Alive           bool     `json:"alive"`
		CatchingUp      bool     `json:"catching_up"`
		UnfitReason     string   `json:"unfit_reason"`
		Replicas        uint64   `json:"replicas"`
		Leaders         *uint64  `json:"leaders"`
		Bytes           *uint64  `json:"bytes"`
		WritesPerSecond *float32 `json:"writes_per_second"`
		DiskUsedBytes   *uint64  `json:"disk_used_bytes"`
		DiskFreeBytes   *uint64  `json:"disk_free_bytes"`
		ClockSkewMs     *int64   `json:"clock_skew_ms"`
		LoadPercent     *uint32  `json:"load_percent"`
		LoadResource    string   `json:"load_resource"`
	}
	fenceJSON struct {
		SequencerNodeID   uint64   `json:"sequencer_node_id"`
		PredecessorNodeID uint64   `json:"predecessor_node_id"`
		RangeIDs          []uint64 `json:"range_ids"`
	}
	problemJSON struct {
		Kind     string   `json:"kind"`
		Critical bool     `json:"critical"`
		Message  string   `json:"message"`
		Command  string   `json:"command"`
		NodeID   uint64   `json:"node_id,omitempty"`
		RangeIDs []uint64 `json:"range_ids,omitempty"`
		Reason   string   `json:"reason,omitempty"`
		NodeIDs  []uint64 `json:"node_ids,omitempty"`
	}
)

func clusterStatusOf(r *adminpb.ClusterStatusResponse) clusterStatusJSON {
	st := clusterStatusJSON{
		Health: r.Health, ClusterID: r.ClusterId, ClusterVersion: r.ClusterVersion, Quorum: r.Quorum, SequencerNodeID: r.SequencerNodeId,
		Ranges: r.Ranges, UnavailableRanges: r.UnavailableRanges, UnderReplicatedRanges: r.UnderReplicatedRanges,
		FailuresSurvived: r.FailuresSurvived, Bytes: r.Bytes, Imbalance: r.Imbalance, Jobs: r.Jobs, Settings: settingsOf(r.Settings),
		Nodes: []nodeStatusJSON{}, Problems: []problemJSON{}, Unknown: notNil(r.Unknown),
		MetaVoters:           r.MetaVoters,
		MetaFailuresSurvived: r.GetMetaFailuresSurvived(), RangeFailuresSurvived: r.GetRangeFailuresSurvived(), FailuresWanted: r.FailuresWanted,
	}
	for _, n := range r.Nodes {
		st.Nodes = append(st.Nodes, nodeStatusJSON{
			ID: n.NodeId, Name: n.Name, Zone: n.Zone, Role: n.Role, Draining: n.Draining, Alive: n.Alive, Replicas: n.Replicas, UnfitReason: n.UnfitReason,
			CatchingUp: n.CatchingUp, Leaders: n.Leaders, Bytes: n.Bytes, WritesPerSecond: n.WritesPerSecond, DiskUsedBytes: n.DiskUsed, DiskFreeBytes: n.DiskFree,
			ClockSkewMs: n.ClockSkewMs, LoadPercent: n.LoadPercent, LoadResource: n.LoadResource,
		})
	}
	for _, p := range r.Problems {
		st.Problems = append(st.Problems, problemJSON{p.Kind, p.Critical, p.Message, p.Command, p.NodeId, p.RangeIds, p.Reason, p.NodeIds})
	}
	st.Warnings, st.TLSFiles = []problemJSON{}, []tlsFileJSON{}
	for _, w := range r.Warnings {
		st.Warnings = append(st.Warnings, problemJSON{Kind: w.Kind, Message: w.Message, Command: w.Command, NodeID: w.NodeId})
	}
	for _, s := range r.Tls {
		for _, f := range s.Files {
			st.TLSFiles = append(st.TLSFiles, tlsFileJSON{s.Server.GetId(), s.Server.GetName(), s.Server.GetProxy(), f.Flag, f.Path, f.Fingerprints, f.ExpiresUnixMs, f.Rejected, f.Fault})
		}
	}
	if r.Follow != nil {
		st.Follow = new(followStatusOf(r.Follow))
	}
	if s := r.Scrub; s != nil {
		st.Scrub = &scrubStatusJSON{unixMsText(s.OldestUnixMs), s.PendingReplicas}
	}
	if b := r.Backup; b != nil {
		st.Backup = &backupStatusJSON{b.Url, float64(b.AgeMs) / 1000, unixMsText(b.SuccessUnixMs), b.Revision, b.File, b.Error, b.NodeId}
	}
	if b := r.Bottleneck; b != nil {
		st.Bottleneck = &bottleneckJSON{b.NodeId, b.Resource, b.Percent, b.Cause, b.RangeId, b.Advice}
	}
	if f := r.Fence; f != nil {
		st.Fence = &fenceJSON{f.SequencerNodeId, f.PredecessorNodeId, f.RangeIds}
	}
	return st
}

// known formats a figure, or returns absent if it is unknown.
func known[T any](figure *T, absent string, format func(T) string) string {
	if figure == nil {
		return absent
	}
	return format(*figure)
}

func decimal(n uint64) string { return strconv.FormatUint(n, 10) }

// nodeState is a node's role, and whether it is being drained.
func nodeState(role string, draining bool, replicas uint64) string {
	switch {
	case draining && replicas == 0:
		return role + ",drained"
	case draining:
		return role + ",draining"
	}
	return orDash(role)
}

// onlyZone returns the zone that has all nodes, or "" if there is none.
func (st clusterStatusJSON) onlyZone() string {
	if len(st.Nodes) == 0 || slices.ContainsFunc(st.Nodes, func(n nodeStatusJSON) bool { return n.Zone != st.Nodes[0].Zone }) {
		return ""
	}
	return st.Nodes[0].Zone
}

// leadersText sums up the leaders. After a start or a restore all ranges are idle, and a bare 0 would
// look like an outage.
func (st clusterStatusJSON) leadersText() string {
	var leaders uint64
	for _, n := range st.Nodes {
		if n.Leaders != nil {
			leaders += *n.Leaders
		}
	}
	if !st.Quorum || leaders+st.UnavailableRanges >= st.Ranges {
		return decimal(leaders)
	}
	return decimal(leaders) + " (an idle range needs none until its next write)"
}

// nodesText says how many nodes are up. Learners are counted apart, because they help no quorum.
func (st clusterStatusJSON) nodesText() string {
	var voters, up, learners uint64
	for _, n := range st.Nodes {
		if n.Role == "learner" {
			learners++
			continue
		}
		voters++
		if n.Alive && n.UnfitReason == "" {
			up++
		}
	}
	if learners == 0 {
		return fmt.Sprintf("%d of %d up", up, voters)
	}
	return fmt.Sprintf("%d of %s up, %s", up, risk.Amount(voters, "voter"), risk.Amount(learners, "learner"))
}

// printText prints the status as tables. Without all, that of a large cluster is abridged.
func (st clusterStatusJSON) printText(out *output, all bool) {
	names := make(map[uint64]string)
	for _, n := range st.Nodes {
		names[n.ID] = n.Name
	}
	listed, problems, note := st.Nodes, st.Problems, ""
	if !all {
		listed, problems, note = st.abridged()
	}
	var nodes [][]string
	for _, n := range listed {
		alive := "down"
		if n.Alive {
			alive = "up"
		}
		if n.CatchingUp {
			alive = "catching-up"
		}
		if n.UnfitReason != "" {
			alive = "unfit"
		}
		nodes = append(nodes, []string{
			nodeName(n.ID, names), orDash(n.Zone), alive, nodeState(n.Role, n.Draining, n.Replicas), decimal(n.Replicas), known(n.Leaders, "-", decimal),
			known(n.Bytes, "-", sizeText), known(n.WritesPerSecond, "-", func(rate float32) string { return fmt.Sprintf("%.0f", rate) }),
			known(n.DiskUsedBytes, "-", sizeText), known(n.DiskFreeBytes, "-", sizeText),
		})
	}
	sequencer := "no quorum"
	switch {
	case st.Quorum:
		sequencer = "sequencer on " + printable(nodeName(st.SequencerNodeID, names))
	case st.Fence != nil:
		sequencer = fmt.Sprintf("sequencer on %s is waiting for %s",
			printable(nodeName(st.Fence.SequencerNodeID, names)), risk.Amount(len(st.Fence.RangeIDs), "range"))
	case slices.ContainsFunc(st.Problems, func(p problemJSON) bool { return p.Reason == string(availability.NoSequencer) }):
		sequencer = "no sequencer answers"
	}
	survives := risk.Amount(st.FailuresSurvived, "node failure")
	if st.FailuresSurvived == 0 {
		survives = "no node failure"
	}
	survives += fmt.Sprintf(" (meta group %d, ranges %d)", st.MetaFailuresSurvived, st.RangeFailuresSurvived)
	if wanted := st.FailuresWanted; wanted != nil && *wanted > st.FailuresSurvived {
		survives += fmt.Sprintf(", but the settings ask for %d", *wanted)
	}
	if zone := st.onlyZone(); zone != "" {
		survives += fmt.Sprintf("; the loss of zone %q would stop the cluster", zone)
	}
	replicas := st.Settings.replicasText()
	summary := [][]string{
		{"Nodes", st.nodesText() + ", " + sequencer},
		{"Survives", survives},
		{"Ranges", fmt.Sprintf("%d (%d unavailable, %d under-replicated), replicas=%s", st.Ranges, st.UnavailableRanges, st.UnderReplicatedRanges, replicas)},
		{"Leaders", st.leadersText()},
		{"Size", known(st.Bytes, "unknown", func(n uint64) string { return sizeText(n) + " before replication" })},
		{"Balance", known(st.Imbalance, "unknown", func(f float64) string { return fmt.Sprintf("every node within %.0f%% of the mean", 100*f) })},
		{"Jobs", known(st.Jobs, "unknown", decimal)},
		{"Backup", known(st.Backup, "off", backupStatusJSON.text)},
	}
	if len(st.MetaVoters) > 0 && len(st.Nodes) > placementpb.MaxMetaVoters {
		var voters []string
		for _, id := range st.MetaVoters {
			voters = append(voters, printable(nodeName(id, names)))
		}
		summary = slices.Insert(summary, 1, []string{"Meta voters", strings.Join(voters, ", ")})
	}
	if b := st.Bottleneck; b != nil {
		text := fmt.Sprintf("%s of %s at %d%%. %s", b.Resource, nodeName(b.NodeID, names), b.Percent, b.Advice)
		summary = append(summary, []string{"Bottleneck", printable(text)})
	}
	if st.Scrub != nil {
		summary = append(summary, []string{"Scrub", st.Scrub.text()})
	}
	if st.Follow != nil {
		summary = append(summary, []string{"Follow", st.Follow.text()})
	}
	out.table([]string{"Health", st.Health}, summary)
	out.line("")
	out.table([]string{"NODE", "ZONE", "STATUS", "ROLE", "REPLICAS", "LEADERS", "DATA", "WRITES/S", "DISK USED", "DISK FREE"}, nodes)
	if len(st.Problems) > 0 {
		out.line("\nProblems:")
	}
	for _, p := range problems {
		out.line("- %s\n    %s", printable(p.Message), printable(p.Command))
	}
	if len(st.Warnings) > 0 {
		out.line("\nWarnings:")
	}
	for i, w := range st.Warnings {
		if !all && i == listedNodes {
			out.line("- --all shows %s.", risk.Amount(len(st.Warnings)-i, "more warning"))
			break
		}
		out.line("- %s", printable(w.Message))
	}
	if note != "" {
		out.line("\n%s", note)
	}
	if len(st.Unknown) > 0 {
		out.line("")
	}
	for _, sentence := range st.Unknown {
		out.line("%s", printable(sentence))
	}
}
