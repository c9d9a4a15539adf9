package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func nodeDrainCommand(e env) *cobra.Command {
	j := &job{env: e}
	return j.addFlags(&cobra.Command{
		Use:   "drain NODE",
		Short: "Move all ranges off a node",
		Long: `Returns when NODE, a name or ID from "hawser node list", holds no range and has given up its
meta vote, if another member can take that. Fails if the cluster would lose its quorum without
the drained nodes. NODE stays a member, serves clients, and receives no range until
"hawser node undrain".`,
		Args: cobra.ExactArgs(1),
		RunE: startingJob(j.drainNode),
	})
}

// drainNode is `node drain`.
func (j *job) drainNode(ctx context.Context, args []string) error {
	nodes, err := j.nodes(ctx, args[0])
	if err != nil {
		return err
	}
	return j.follow(ctx, func(ctx context.Context, srv *admin, poll bool) (*adminpb.JobProgress, error) {
		return srv.DrainNode(ctx, &adminpb.DrainNodeRequest{NodeId: nodes[0], Poll: poll})
	}, object{{"node_id", nodes[0]}}, fmt.Sprintf("Node %s holds no ranges.", printable(args[0])))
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
