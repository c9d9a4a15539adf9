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

// The JSON of `job list`.
type (
	jobsJSON struct {
		Jobs []jobJSON `json:"jobs"`
	}
	jobJSON struct {
		Kind        string `json:"kind"`
		NodeID      uint64 `json:"node_id"`
		NodeName    string `json:"node_name"`
		State       string `json:"state"`
		GroupsDone  uint64 `json:"groups_done"`
		GroupsTotal uint64 `json:"groups_total"`
		// The remaining fields are for the planner's jobs. A change of members has no ID.
		ID              string `json:"id,omitempty"`
		RangeID         uint64 `json:"range_id,omitempty"`
		TargetNodeID    uint64 `json:"target_node_id,omitempty"`
		Reason          string `json:"reason,omitempty"`
		RemainingBytes  uint64 `json:"remaining_bytes,omitempty"`
		RemainingRanges uint64 `json:"remaining_ranges,omitempty"`
		Blocked         string `json:"blocked,omitempty"`
	}
	cancelJSON struct {
		ID        string `json:"id"`
		Cancelled bool   `json:"cancelled"`
	}
)

// printJobs prints the answer of `job list`.
func (e env) printJobs(resp *adminpb.ListJobsResponse) {
	list := jobsJSON{Jobs: []jobJSON{}}
	var rows [][]string
	for _, j := range resp.GetJobs() {
		list.Jobs = append(list.Jobs, jobJSON{
			Kind: j.GetKind(), NodeID: j.GetNodeId(), NodeName: j.GetNodeName(), State: j.GetState(),
			GroupsDone: j.GetGroupsDone(), GroupsTotal: j.GetGroupsTotal(),
		})
		rows = append(rows, []string{
			j.GetKind(), strconv.FormatUint(j.GetNodeId(), 16), orDash(j.GetNodeName()), j.GetState(),
			fmt.Sprintf("%d/%d", j.GetGroupsDone(), j.GetGroupsTotal()), "-", "-",
		})
	}
	for _, j := range resp.GetPlannerJobs() {
		job := jobJSON{
			Kind: j.Kind, NodeID: j.NodeId, NodeName: resp.Nodes[j.NodeId], State: "running", ID: j.Id, RangeID: j.RangeId, TargetNodeID: j.TargetNodeId,
			Reason: j.Reason, RemainingBytes: j.RemainingBytes, RemainingRanges: j.RemainingRanges, Blocked: j.Blocked,
		}
		if j.Blocked != "" {
			job.State = "blocked"
		}
		list.Jobs = append(list.Jobs, job)
		rows = append(rows, plannerJobRow(job, resp.Nodes))
	}
	e.out.json(list)
	e.out.table([]string{"KIND", "NODE", "NAME", "STATE", "PROGRESS", "ID", "DETAIL"}, rows)
}

func plannerJobRow(j jobJSON, names map[uint64]string) []string {
	var detail []string
	if j.RangeID != 0 {
		detail = append(detail, fmt.Sprint("range ", j.RangeID))
	}
	if j.TargetNodeID != 0 {
		detail = append(detail, "to "+nodeName(j.TargetNodeID, names))
	}
	if j.Reason != "" {
		detail = append(detail, "("+j.Reason+")")
	}
	if j.Blocked != "" {
		detail = append(detail, j.Blocked)
	}
	progress := fmt.Sprintf("%s, %s left", risk.Amount(j.RemainingRanges, "range"), sizeText(j.RemainingBytes))
	return []string{j.Kind, nodeName(j.NodeID, nil), orDash(j.NodeName), j.State, progress, orDash(j.ID), orDash(strings.Join(detail, " "))}
}

// cancelJob is `job cancel`.
func (e env) cancelJob(cmd *cobra.Command, args []string) error {
	id := withoutQuotes(args[0])
	if id == "" || id != printable(id) {
		return failf(exitUsage, "%q is not a job ID: see \"hawser job list\"", id)
	}
	return show(cmd.Context(), e, (*admin).CancelJob, &adminpb.CancelJobRequest{Id: id}, func(*adminpb.CancelJobResponse) {
		e.out.json(cancelJSON{ID: id, Cancelled: true})
		e.out.line("Cancelled job %s.", id)
	})
}
