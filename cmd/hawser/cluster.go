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
			st := clusterStatus{resp}
			e.out.json(st.json())
			st.printText(&e.out, all)
		}),
	}
	status.Flags().BoolVar(&all, "all", false, "list every node and problem of a large cluster")
	a.addWithOutput(cmd, status, clusterEventsCommand(e), clusterGetCommand(e), clusterSetCommand(e))
	return cmd
}

// clusterStatus is the answer of `cluster status`.
type clusterStatus struct{ *adminpb.ClusterStatusResponse }

// json has null for what is unknown or does not apply.
func (st clusterStatus) json() object {
	problem := func(p *adminpb.Problem) object {
		return fields(p, "kind", "critical", "message", "command", "node_id,omitempty", "range_ids,omitempty", "reason,omitempty", "node_ids,omitempty")
	}
	warning := func(w *adminpb.Problem) object {
		return fields(w, "kind").with("critical", false).and(w, "message", "command", "node_id,omitempty")
	}
	return fields(st, "health", "cluster_id", "cluster_version", "quorum", "sequencer_node_id", "meta_voters,null").
		with("nodes", each(st.Nodes, nodeStatusJSON)).
		and(st, "ranges", "unavailable_ranges", "under_replicated_ranges", "failures_survived", "bytes,null", "imbalance,null", "jobs,null").
		with("settings", settingsJSON(st.Settings)).
		with("problems", each(st.Problems, problem)).
		and(st, "unknown", "meta_failures_survived", "range_failures_survived", "failures_wanted,null").
		with("fence", nullUnless(st.Fence != nil, fields(st.Fence, "sequencer_node_id", "predecessor_node_id", "range_ids,null"))).
		with("backup", nullUnless(st.Backup != nil, backupStatusJSON(st.Backup))).
		with("follow", nullUnless(st.Follow != nil, followStatus{st.Follow}.json())).
		with("scrub", nullUnless(st.Scrub != nil, scrubStatusJSON(st.Scrub))).
		with("bottleneck", nullUnless(st.Bottleneck != nil, fields(st.Bottleneck, "node_id", "resource", "percent", "cause", "range_id,omitempty", "advice"))).
		with("warnings", each(st.Warnings, warning)).
		with("tls_files", tlsFilesJSON(st.Tls)).
		and(st, "zone_failures_survived,null").
		with("rules", each(st.Rules, ruleStatusJSON)).
		with("proxies", each(st.Proxies, proxyJSON))
}

func nodeStatusJSON(n *adminpb.NodeStatus) object {
	return fields(n, "id=node_id", "name", "zone", "role", "draining", "alive", "catching_up", "unfit_reason", "replicas",
		"leaders,null", "bytes,null", "writes_per_second,null", "disk_used_bytes=disk_used,null", "disk_free_bytes=disk_free,null",
		"clock_skew_ms,null", "load_percent,null", "load_resource", "labels", "incoming_bytes,null")
}

// tlsFilesJSON returns the files of all servers in one list.
func tlsFilesJSON(servers []*adminpb.ServerTLS) []object {
	files := []object{}
	for _, s := range servers {
		for _, f := range s.Files {
			files = append(files, fields(s.Server, "server_id=id", "server=name", "proxy").
				and(f, "flag", "path", "sha256=fingerprints,null", "expires_unix_ms,omitempty", "rejected,omitempty", "fault,omitempty"))
		}
	}
	return files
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
func (st clusterStatus) onlyZone() string {
	if len(st.Nodes) == 0 || slices.ContainsFunc(st.Nodes, func(n *adminpb.NodeStatus) bool { return n.Zone != st.Nodes[0].Zone }) {
		return ""
	}
	return st.Nodes[0].Zone
}

// leadersText sums up the leaders. After a start or a restore all ranges are idle, and a bare 0 would
// look like an outage.
func (st clusterStatus) leadersText() string {
	var leaders uint64
	for _, n := range st.Nodes {
		leaders += n.GetLeaders()
	}
	if !st.Quorum || leaders+st.UnavailableRanges >= st.Ranges {
		return decimal(leaders)
	}
	return decimal(leaders) + " (an idle range needs none until its next write)"
}

// nodesText says how many nodes are up. Learners are counted apart, because they help no quorum.
func (st clusterStatus) nodesText() string {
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
func (st clusterStatus) printText(out *output, all bool) {
	names := make(map[uint64]string)
	for _, n := range st.Nodes {
		names[n.NodeId] = n.Name
	}
	listed, problems, note := st.Nodes, st.Problems, ""
	if !all {
		listed, problems, note = st.abridged()
	}
	sequencer := "no quorum"
	switch {
	case st.Quorum:
		sequencer = "sequencer on " + printable(nodeName(st.SequencerNodeId, names))
	case st.Fence != nil:
		sequencer = fmt.Sprintf("sequencer on %s is waiting for %s",
			printable(nodeName(st.Fence.SequencerNodeId, names)), risk.Amount(len(st.Fence.RangeIds), "range"))
	case slices.ContainsFunc(st.Problems, func(p *adminpb.Problem) bool { return p.Reason == string(availability.NoSequencer) }):
		sequencer = "no sequencer answers"
	}
	survives := risk.Amount(st.FailuresSurvived, "node failure")
	if st.FailuresSurvived == 0 {
		survives = "no node failure"
	}
	survives += fmt.Sprintf(" (meta group %d, ranges %d)", st.GetMetaFailuresSurvived(), st.GetRangeFailuresSurvived())
	if wanted := st.FailuresWanted; wanted != nil && *wanted > st.FailuresSurvived {
		survives += fmt.Sprintf(", but the settings ask for %d", *wanted)
	}
	if zone := st.onlyZone(); zone != "" {
		survives += fmt.Sprintf("; the loss of zone %q would stop the cluster", zone)
	} else if zones := st.ZoneFailuresSurvived; zones != nil {
		survives += "; " + risk.Amount(*zones, "zone failure")
	}
	summary := [][]string{
		{"Nodes", st.nodesText() + ", " + sequencer},
		{"Survives", survives},
		{"Ranges", fmt.Sprintf("%d (%d unavailable, %d under-replicated), replicas=%s", st.Ranges, st.UnavailableRanges, st.UnderReplicatedRanges, replicasText(st.Settings))},
		{"Leaders", st.leadersText()},
		{"Size", known(st.Bytes, "unknown", func(n uint64) string { return sizeText(n) + " before replication" })},
		{"Balance", known(st.Imbalance, "unknown", func(f float64) string { return fmt.Sprintf("every node within %.0f%% of the mean", 100*f) })},
		{"Jobs", known(st.Jobs, "unknown", decimal)},
		{"Backup", backupStatusText(st.Backup)},
	}
	if len(st.MetaVoters) > 0 && len(st.Nodes) > placementpb.MaxMetaVoters {
		voters := each(st.MetaVoters, func(id uint64) string { return printable(nodeName(id, names)) })
		summary = slices.Insert(summary, 1, []string{"Meta voters", strings.Join(voters, ", ")})
	}
	if len(st.Proxies) > 0 {
		summary = append(summary, []string{"Proxies", proxiesText(st.Proxies)})
	}
	if len(st.Rules) > 0 && st.Bytes != nil { // Without sizes, the rules have no figures either.
		summary = append(summary, []string{"Rules", rulesText(st.Rules)})
	}
	if b := st.Bottleneck; b != nil {
		text := fmt.Sprintf("%s of %s at %d%%. %s", b.Resource, nodeName(b.NodeId, names), b.Percent, b.Advice)
		summary = append(summary, []string{"Bottleneck", printable(text)})
	}
	if st.Scrub != nil {
		summary = append(summary, []string{"Scrub", scrubStatusText(st.Scrub)})
	}
	if st.Follow != nil {
		summary = append(summary, []string{"Follow", followStatus{st.Follow}.text()})
	}
	out.table([]string{"Health", st.Health}, summary)
	out.line("")
	out.table([]string{"NODE", "ZONE", "STATUS", "ROLE", "REPLICAS", "LEADERS", "DATA", "WRITES/S", "DISK USED", "DISK FREE"},
		each(listed, func(n *adminpb.NodeStatus) []string { return nodeStatusRow(n, names) }))
	if all || len(st.Proxies) <= maxListedProxies {
		printProxies(out, st.Proxies)
	}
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

func nodeStatusRow(n *adminpb.NodeStatus, names map[uint64]string) []string {
	status := "down"
	switch {
	case n.UnfitReason != "":
		status = "unfit"
	case n.CatchingUp:
		status = "catching-up"
	case n.Alive:
		status = "up"
	}
	data := known(n.Bytes, "-", sizeText)
	if n.GetIncomingBytes() > 0 {
		data += " (+" + sizeText(n.GetIncomingBytes()) + " incoming)"
	}
	return []string{
		nodeName(n.NodeId, names), orDash(n.Zone), status, nodeState(n.Role, n.Draining, n.Replicas), decimal(n.Replicas), known(n.Leaders, "-", decimal),
		data, known(n.WritesPerSecond, "-", func(rate float32) string { return fmt.Sprintf("%.0f", rate) }),
		known(n.DiskUsed, "-", sizeText), known(n.DiskFree, "-", sizeText),
	}
}
