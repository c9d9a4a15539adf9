package main

import (
	"context"
	"fmt"
	"io"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// The JSON of `rebalance`.
type (
	rebalanceJSON struct {
		*jobResultJSON
		Plan      []stepJSON `json:"plan"`
		PlanBytes uint64     `json:"plan_bytes"`
	}
	stepJSON struct {
		Kind       string `json:"kind"`
		RangeID    uint64 `json:"range_id"`
		FromNodeID uint64 `json:"from_node_id"`
		ToNodeID   uint64 `json:"to_node_id"`
		Bytes      uint64 `json:"bytes"`
		Reason     string `json:"reason"`
	}
)

func (a *app) rebalanceCommand() *cobra.Command {
	var opt followOptions
	var dryRun bool
	conn := &connection{environ: a.environ}
	cmd := &cobra.Command{
		Use:   "rebalance",
		Short: "Show the planner's plan, run it, and wait until the cluster is balanced",
		Long: `The planner balances the cluster by itself. This command balances it more closely,
and waits for the result. It also works while the planner is off.

The first rebalance of a cluster from release 0.4.0 or earlier turns copysets on for good, which
may copy about half of all replicas. Use --dry-run to see the plan first.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.withFollower(cmd.Context(), conn, opt, func(ctx context.Context, f *follower) error { return rebalance(ctx, f, dryRun) })
		},
	}
	conn.addFlags(cmd)
	opt.addFlags(cmd)
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "print the plan and change nothing")
	return cmd
}

func rebalance(ctx context.Context, f *follower, dryRun bool) error {
	var plan *adminpb.PlanRebalanceResponse
	if _, err := f.ask(ctx, func(ctx context.Context, srv *admin) (err error) {
		plan, err = srv.PlanRebalance(ctx, &adminpb.PlanRebalanceRequest{})
		return err
	}); err != nil {
		return err
	}
	out := rebalanceJSON{jobResultJSON: &f.result, Plan: []stepJSON{}}
	for _, s := range plan.GetSteps() {
		out.Plan = append(out.Plan, stepJSON{s.Kind, s.RangeId, s.NodeId, s.TargetNodeId, s.RemainingBytes, s.Reason})
		if s.Kind == "move" || s.TargetNodeId != 0 {
			out.PlanBytes += s.RemainingBytes
		}
	}
	if f.opt.format != outputJSON {
		if err := writePlan(f.app.stdout, out, plan.GetNodes()); err != nil || dryRun {
			return err
		}
	} else if dryRun {
		f.result.State = "planned"
		return writeJSON(f.app.stdout, out)
	}
	return f.run(ctx, func(ctx context.Context, srv *admin, poll bool) (*adminpb.JobProgress, error) {
		return srv.Rebalance(ctx, &adminpb.RebalanceRequest{Poll: poll})
	}, out, "The cluster is balanced.")
}

func writePlan(w io.Writer, plan rebalanceJSON, names map[uint64]string) error {
	if len(plan.Plan) == 0 {
		_, err := fmt.Fprintln(w, "The plan is empty.")
		return err
	}
	var rows [][]string
	for _, s := range plan.Plan {
		rows = append(rows, []string{
			s.Kind, strconv.FormatUint(s.RangeID, 10), nodeOrDash(s.FromNodeID, names), nodeOrDash(s.ToNodeID, names), sizeText(s.Bytes), orDash(s.Reason),
		})
	}
	if err := writeTable(w, []string{"STEP", "RANGE", "FROM", "TO", "BYTES", "REASON"}, rows); err != nil {
		return err
	}
	_, err := fmt.Fprintf(w, "\n%s, %s to copy.\n", risk.Amount(len(rows), "step"), sizeText(plan.PlanBytes))
	return err
}

func nodeOrDash(id uint64, names map[uint64]string) string {
	if id == 0 {
		return "-"
	}
	return nodeName(id, names)
}
