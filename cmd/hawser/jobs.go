package main

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

func jobCommand(a *app) *cobra.Command {
	cmd := group("job", "Show and cancel moves, merges, drains and other work in progress", "")
	e := a.newEnv(cmd)
	a.addWithOutput(cmd, &cobra.Command{
		Use: "list", Short: "List unfinished jobs and their progress", Args: cobra.NoArgs, RunE: showing(e, (*admin).ListJobs, e.printJobs),
	}, &cobra.Command{
		Use:   "cancel ID",
		Short: "Cancel a job",
		Long: `ID is from "hawser job list". What the job has completed stays. The planner may start
similar work again, unless you run "hawser cluster set planner=off".`,
		Args: cobra.ExactArgs(1),
		RunE: e.cancelJob,
	})
	return cmd
}

// printJobs prints the answer of `job list`. A change of members has no ID.
func (e env) printJobs(resp *adminpb.ListJobsResponse) {
	jobs := []object{}
	var rows [][]string
	for _, j := range resp.Jobs {
		jobs = append(jobs, fields(j, "kind", "node_id", "node_name", "state", "groups_done", "groups_total"))
		rows = append(rows, []string{j.Kind, strconv.FormatUint(j.NodeId, 16), orDash(j.NodeName), j.State, fmt.Sprintf("%d/%d", j.GroupsDone, j.GroupsTotal), "-", "-"})
	}
	for _, j := range resp.PlannerJobs {
		state := "running"
		if j.Blocked != "" {
			state = "blocked"
		}
		jobs = append(jobs, fields(j, "kind", "node_id").
			with("node_name", resp.Nodes[j.NodeId]).with("state", state).with("groups_done", 0).with("groups_total", 0).
			and(j, "id,omitempty", "range_id,omitempty", "target_node_id,omitempty", "reason,omitempty",
				"remaining_bytes,omitempty", "remaining_ranges,omitempty", "blocked,omitempty", "detail,omitempty", "total_bytes,omitempty"))
		rows = append(rows, plannerJobRow(j, state, resp.Nodes))
	}
	e.out.json(object{{"jobs", jobs}})
	e.out.table([]string{"KIND", "NODE", "NAME", "STATE", "PROGRESS", "ID", "DETAIL"}, rows)
}

func plannerJobRow(j *adminpb.PlannerJob, state string, names map[uint64]string) []string {
	var detail []string
	if j.RangeId != 0 {
		detail = append(detail, fmt.Sprint("range ", j.RangeId))
	}
	if j.TargetNodeId != 0 {
		detail = append(detail, "to "+nodeName(j.TargetNodeId, names))
	}
	if reason := reasonText(j); reason != "" {
		detail = append(detail, "("+reason+")")
	}
	if j.Blocked != "" {
		detail = append(detail, j.Blocked)
	}
	left := sizeText(j.RemainingBytes)
	if j.TotalBytes > j.RemainingBytes {
		left += " of " + sizeText(j.TotalBytes)
	}
	progress := fmt.Sprintf("%s, %s left", risk.Amount(j.RemainingRanges, "range"), left)
	return []string{j.Kind, nodeName(j.NodeId, nil), orDash(names[j.NodeId]), state, progress, orDash(j.Id), orDash(strings.Join(detail, " "))}
}

// reasonText is a job's reason, with its figures if it has any.
func reasonText(j *adminpb.PlannerJob) string {
	if j.Reason == "" || j.Detail == "" {
		return j.Reason + j.Detail
	}
	return j.Reason + ": " + j.Detail
}

// cancelJob is `job cancel`.
func (e env) cancelJob(cmd *cobra.Command, args []string) error {
	id := withoutQuotes(args[0])
	if id == "" || id != printable(id) {
		return failf(exitUsage, "%q is not a job ID: see \"hawser job list\"", id)
	}
	return show(cmd.Context(), e, (*admin).CancelJob, &adminpb.CancelJobRequest{Id: id}, func(*adminpb.CancelJobResponse) {
		e.out.json(object{{"id", id}, {"cancelled", true}})
		e.out.line("Cancelled job %s.", id)
	})
}
