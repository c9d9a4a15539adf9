package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// drainJSON is the JSON of `node drain` and `node undrain`.
type drainJSON struct {
	*jobResultJSON
	NodeID uint64 `json:"node_id"`
}

// nodeDrain is `node drain`.
type nodeDrain struct{ job }

func nodeDrainCommand(e env) *cobra.Command {
	c := &nodeDrain{job{env: e}}
	return c.addFlags(&cobra.Command{
		Use:   "drain NODE",
		Short: "Move all ranges off a node",
		Long: `Returns when NODE, a name or ID from "hawser node list", holds no range and has given up its
meta vote, if another member can take that. Fails if the cluster would lose its quorum without
the drained nodes. NODE stays a member, serves clients, and receives no range until
"hawser node undrain".`,
		Args: cobra.ExactArgs(1),
		RunE: startingJob(c.run),
	})
}

func (c *nodeDrain) run(ctx context.Context, args []string) error {
	nodes, err := c.nodes(ctx, args[0])
	if err != nil {
		return err
	}
	return c.follow(ctx, func(ctx context.Context, srv *admin, poll bool) (*adminpb.JobProgress, error) {
		return srv.DrainNode(ctx, &adminpb.DrainNodeRequest{NodeId: nodes[0], Poll: poll})
	}, drainJSON{&c.result, nodes[0]}, fmt.Sprintf("Node %s holds no ranges.", printable(args[0])))
}

// nodeUndrain is `node undrain`, a job that is done at once.
type nodeUndrain struct{ job }

func (c *nodeUndrain) run(ctx context.Context, args []string) error {
	nodes, err := c.nodes(ctx, args[0])
	if err != nil {
		return err
	}
	return c.follow(ctx, func(ctx context.Context, srv *admin, _ bool) (*adminpb.JobProgress, error) {
		_, err := srv.UndrainNode(ctx, &adminpb.UndrainNodeRequest{NodeId: nodes[0]})
		return &adminpb.JobProgress{State: adminpb.JobProgress_STATE_DONE}, err
	}, drainJSON{&c.result, nodes[0]}, fmt.Sprintf("Node %s can hold ranges again.", printable(args[0])))
}
