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

func (a *app) nodeDrainCommand(conn *connection) *cobra.Command {
	var opt followOptions
	cmd := &cobra.Command{
		Use:   "drain NODE",
		Short: "Move all ranges off a node",
		Long: `Returns when NODE, a name or ID from "hawser node list", holds no range and has given up its
meta vote, if another member can take that. Fails if the cluster would lose its quorum without
the drained nodes. NODE stays a member, serves clients, and receives no range until
"hawser node undrain".`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withFollower(cmd.Context(), conn, opt, func(ctx context.Context, f *follower) error {
				nodes, err := f.nodes(ctx, args[0])
				if err != nil {
					return err
				}
				return f.run(ctx, func(ctx context.Context, srv *admin, poll bool) (*adminpb.JobProgress, error) {
					return srv.DrainNode(ctx, &adminpb.DrainNodeRequest{NodeId: nodes[0], Poll: poll})
				}, drainJSON{&f.result, nodes[0]}, fmt.Sprintf("Node %s holds no ranges.", printable(args[0])))
			})
		},
	}
	opt.addFlags(cmd)
	return cmd
}

func (a *app) nodeUndrainCommand(conn *connection) *cobra.Command {
	var opt followOptions
	cmd := &cobra.Command{
		Use:   "undrain NODE",
		Short: "Let a drained node hold ranges again",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withFollower(cmd.Context(), conn, opt, func(ctx context.Context, f *follower) error {
				nodes, err := f.nodes(ctx, args[0])
				if err != nil {
					return err
				}
				return f.run(ctx, func(ctx context.Context, srv *admin, _ bool) (*adminpb.JobProgress, error) {
					_, err := srv.UndrainNode(ctx, &adminpb.UndrainNodeRequest{NodeId: nodes[0]})
					return &adminpb.JobProgress{State: adminpb.JobProgress_STATE_DONE}, err
				}, drainJSON{&f.result, nodes[0]}, fmt.Sprintf("Node %s can hold ranges again.", printable(args[0])))
			})
		},
	}
	opt.format.addFlag(cmd)
	return cmd
}
