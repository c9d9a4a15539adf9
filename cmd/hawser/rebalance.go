package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

func rebalanceCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rebalance",
		Short: "Show the planner's plan, run it, and wait until the cluster is balanced",
		Long: `The planner balances the cluster by itself. This command balances it more closely,
and waits for the result. It also works while the planner is off.`,
		Args: cobra.NoArgs,
	}
	j := &job{env: a.newEnv(cmd)}
	a.out.addFlag(cmd)
	dryRun := cmd.Flags().Bool("dry-run", false, "print the plan and change nothing")
	cmd.RunE = startingJob(func(ctx context.Context, _ []string) error { return j.rebalance(ctx, *dryRun) })
	return j.addFlags(cmd)
}

// rebalance is `rebalance`.
func (j *job) rebalance(ctx context.Context, dryRun bool) error {
	plan, err := lookUp(ctx, j.conn, (*admin).PlanRebalance, &adminpb.PlanRebalanceRequest{})
	if err != nil {
		return err
	}
	var bytes uint64
	for _, s := range plan.Steps {
		if s.Kind == "move" || s.TargetNodeId != 0 {
			bytes += s.RemainingBytes
		}
	}
	steps := each(plan.Steps, func(s *adminpb.PlannerJob) object {
		return fields(s, "kind", "range_id", "from_node_id=node_id", "to_node_id=target_node_id", "bytes=remaining_bytes", "reason", "detail")
	})
	details := object{{"plan", steps}, {"plan_bytes", bytes}}
	if dryRun || len(steps) > 0 {
		j.printPlan(plan, bytes)
	}
	if dryRun || j.out.err != nil { // A plan that could not be shown is not run.
		j.state = "planned"
		j.printJSON(details)
		return nil
	}
	return j.follow(ctx, func(ctx context.Context, srv *admin, poll bool) (*adminpb.JobProgress, error) {
		progress, err := srv.Rebalance(ctx, &adminpb.RebalanceRequest{Poll: poll})
		if err == nil && !poll && len(steps) == 0 { // Until the request is accepted, an obstacle may be why there is no step.
			j.printPlan(plan, bytes)
		}
		return progress, err
	}, details, "The cluster is balanced.")
}

// printPlan prints the steps, and how many bytes they copy.
func (j *job) printPlan(plan *adminpb.PlanRebalanceResponse, bytes uint64) {
	if len(plan.Steps) == 0 {
		j.out.line("The plan is empty.")
		return
	}
	j.out.table([]string{"STEP", "RANGE", "FROM", "TO", "BYTES", "REASON"}, each(plan.Steps, func(s *adminpb.PlannerJob) []string {
		return cells(s.Kind, s.RangeId, nodeName(s.NodeId, plan.Nodes), nodeName(s.TargetNodeId, plan.Nodes), sizeText(s.RemainingBytes), orDash(reasonText(s)))
	}))
	j.out.line("\n%s, %s to copy.", risk.Amount(len(plan.Steps), "step"), sizeText(bytes))
}
