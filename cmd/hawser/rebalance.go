package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// rebalance is `rebalance`.
type rebalance struct {
	job
	dryRun bool
}

func rebalanceCommand(a *app) *cobra.Command {
	c := &rebalance{}
	cmd := &cobra.Command{
		Use:   "rebalance",
		Short: "Show the planner's plan, run it, and wait until the cluster is balanced",
		Long: `The planner balances the cluster by itself. This command balances it more closely,
and waits for the result. It also works while the planner is off.

The first rebalance of a cluster from release 0.4.0 or earlier turns copysets on for good, which
may copy about half of all replicas. Use --dry-run to see the plan first.`,
		Args: cobra.NoArgs,
		RunE: startingJob(c.run),
	}
	c.env = a.newEnv(cmd)
	a.out.addFlag(cmd)
	cmd.Flags().BoolVar(&c.dryRun, "dry-run", false, "print the plan and change nothing")
	return c.addFlags(cmd)
}

func (c *rebalance) run(ctx context.Context, _ []string) error {
	plan, err := lookUp(ctx, c.conn, (*admin).PlanRebalance, &adminpb.PlanRebalanceRequest{})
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
		return fields(s, "kind", "range_id", "from_node_id=node_id", "to_node_id=target_node_id", "bytes=remaining_bytes", "reason")
	})
	details := object{{"plan", steps}, {"plan_bytes", bytes}}
	if c.printPlan(plan, bytes); c.dryRun || c.out.err != nil { // A plan that could not be shown is not run.
		c.state = "planned"
		c.printJSON(details)
		return nil
	}
	return c.follow(ctx, func(ctx context.Context, srv *admin, poll bool) (*adminpb.JobProgress, error) {
		return srv.Rebalance(ctx, &adminpb.RebalanceRequest{Poll: poll})
	}, details, "The cluster is balanced.")
}

// printPlan prints the steps, and how many bytes they copy.
func (c *rebalance) printPlan(plan *adminpb.PlanRebalanceResponse, bytes uint64) {
	if len(plan.Steps) == 0 {
		c.out.line("The plan is empty.")
		return
	}
	c.out.table([]string{"STEP", "RANGE", "FROM", "TO", "BYTES", "REASON"}, each(plan.Steps, func(s *adminpb.PlannerJob) []string {
		return cells(s.Kind, s.RangeId, nodeName(s.NodeId, plan.Nodes), nodeName(s.TargetNodeId, plan.Nodes), sizeText(s.RemainingBytes), orDash(s.Reason))
	}))
	c.out.line("\n%s, %s to copy.", risk.Amount(len(plan.Steps), "step"), sizeText(bytes))
}
