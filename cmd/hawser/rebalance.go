package main

import (
	"context"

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
	out := rebalanceJSON{jobResultJSON: &c.result, Plan: []stepJSON{}}
	for _, s := range plan.GetSteps() {
		out.Plan = append(out.Plan, stepJSON{s.Kind, s.RangeId, s.NodeId, s.TargetNodeId, s.RemainingBytes, s.Reason})
		if s.Kind == "move" || s.TargetNodeId != 0 {
			out.PlanBytes += s.RemainingBytes
		}
	}
	if c.printPlan(out, plan.Nodes); c.dryRun || c.out.err != nil { // A plan that could not be shown is not run.
		c.result.State = "planned"
		c.out.json(out)
		return nil
	}
	return c.follow(ctx, func(ctx context.Context, srv *admin, poll bool) (*adminpb.JobProgress, error) {
		return srv.Rebalance(ctx, &adminpb.RebalanceRequest{Poll: poll})
	}, out, "The cluster is balanced.")
}

func (c *rebalance) printPlan(plan rebalanceJSON, names map[uint64]string) {
	if len(plan.Plan) == 0 {
		c.out.line("The plan is empty.")
		return
	}
	var rows [][]string
	for _, s := range plan.Plan {
		rows = append(rows, cells(s.Kind, s.RangeID, nodeName(s.FromNodeID, names), nodeName(s.ToNodeID, names), sizeText(s.Bytes), orDash(s.Reason)))
	}
	c.out.table([]string{"STEP", "RANGE", "FROM", "TO", "BYTES", "REASON"}, rows)
	c.out.line("\n%s, %s to copy.", risk.Amount(len(rows), "step"), sizeText(plan.PlanBytes))
}
