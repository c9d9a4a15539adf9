package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func nodeDrainCommand(e env) *cobra.Command {
	j := &job{env: e}
	cmd := j.addFlags(&cobra.Command{
		Use:   "drain NODE",
		Short: "Move all ranges off a node",
		Long: `Returns when NODE, a name or ID from "hawser node list", holds no range and has given up its
meta vote, if another member can take that. Fails if the cluster would lose its quorum without
the drained nodes. NODE stays a member, serves clients, and receives no range until
"hawser node undrain".`,
		Args: cobra.ExactArgs(1),
	})
	dryRun := cmd.Flags().Bool("dry-run", false, "only show each node's data afterwards, and the failures survived")
	var allowFewerFailures bool
	addFewerFailuresFlag(cmd, &allowFewerFailures)
	cmd.RunE = startingJob(func(ctx context.Context, args []string) error {
		nodes, err := j.nodes(ctx, args[0])
		switch {
		case err != nil:
			return err
		case *dryRun:
			return j.previewDrain(ctx, &adminpb.DrainNodeRequest{NodeId: nodes[0], DryRun: true, AllowFewerFailures: allowFewerFailures})
		}
		return j.follow(ctx, draining(nodes[0], allowFewerFailures), object{{"node_id", nodes[0]}}, fmt.Sprintf("Node %s holds no ranges.", printable(args[0])))
	})
	return cmd
}

func addFewerFailuresFlag(cmd *cobra.Command, accepted *bool) {
	cmd.Flags().BoolVar(accepted, string(risk.AllowFewerFailures), false, "accept that keys survive fewer failures of nodes or zones")
}

// draining returns the call that drains a node.
func draining(node uint64, allowFewerFailures bool) jobCall {
	return func(ctx context.Context, srv *admin, poll bool) (*adminpb.JobProgress, error) {
		return srv.DrainNode(ctx, &adminpb.DrainNodeRequest{NodeId: node, Poll: poll, AllowFewerFailures: allowFewerFailures})
	}
}

// previewDrain is `node drain --dry-run`.
func (j *job) previewDrain(ctx context.Context, r *adminpb.DrainNodeRequest) error {
	if err := j.needRulesVersion(ctx, "--dry-run"); err != nil {
		return err
	}
	progress, err := lookUp(ctx, j.conn, (*admin).DrainNode, r)
	if err != nil {
		return err
	}
	j.state = "planned"
	j.printJSON(object{{"node_id", r.NodeId}, {"preview", placementPreviewJSON(progress.Preview)}})
	printPlacementPreview(&j.out, progress.Preview)
	j.out.line("Nothing was changed.")
	return nil
}

// needRulesVersion fails while a server may run a release that ignores a flag, and so would do something else.
func (e env) needRulesVersion(ctx context.Context, flag string) error {
	st, err := lookUp(ctx, e.conn, (*admin).UpgradeStatus, &adminpb.UpgradeStatusRequest{})
	if err == nil && st.ClusterVersion < uint32(placementpb.RulesVersion) {
		return failf(exitPrecondition, "%s needs cluster version %d; run \"hawser upgrade finish\"", flag, placementpb.RulesVersion)
	}
	return err
}

// undrainNode is `node undrain`, a job that is done at once.
func (j *job) undrainNode(ctx context.Context, args []string) error {
	nodes, err := j.nodes(ctx, args[0])
	if err != nil {
		return err
	}
	return j.follow(ctx, func(ctx context.Context, srv *admin, _ bool) (*adminpb.JobProgress, error) {
		_, err := srv.UndrainNode(ctx, &adminpb.UndrainNodeRequest{NodeId: nodes[0]})
		return &adminpb.JobProgress{State: adminpb.JobProgress_STATE_DONE}, err
	}, object{{"node_id", nodes[0]}}, fmt.Sprintf("Node %s can hold ranges again.", printable(args[0])))
}
