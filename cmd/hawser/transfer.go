package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func (a *app) transferLeaderCommand(conn *connection) *cobra.Command {
	return &cobra.Command{
		Use:   "transfer-leader ID NODE",
		Short: "Transfer the leadership of a range to a node",
		Long: `Transfers the leadership of range ID to NODE, a name or ID from "hawser node list".
Clients see no errors. The cluster balances leaders automatically and may move this one again.`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := parseRangeID(args[0])
			if err != nil {
				return err
			}
			return a.transferLeader(cmd.Context(), conn, id, args[1])
		},
	}
}

func (a *app) transferLeader(ctx context.Context, conn *connection, id uint64, node string) error {
	srv, err := conn.open(ctx)
	if err != nil {
		return err
	}
	defer closeQuietly(srv.conn)
	nodes, err := call(ctx, srv, srv.ListNodes, &adminpb.ListNodesRequest{})
	if err != nil {
		return err
	}
	to, err := nodeOf(node, nodes.GetNodes())
	if err != nil {
		return err
	}
	if _, err := call(ctx, srv, srv.TransferLeader, &adminpb.TransferLeaderRequest{RangeId: id, NodeId: to}); err != nil {
		return err
	}
	_, err = fmt.Fprintf(a.stdout, "node %s leads range %d\n", printable(node), id)
	return err
}

// nodeOf finds a node by its name, or by its id: in hexadecimal, as tables have it, or else in decimal, as JSON does.
func nodeOf(text string, nodes []*adminpb.NodeInfo) (uint64, error) {
	name := text
	if !slices.ContainsFunc(nodes, func(n *adminpb.NodeInfo) bool { return n.GetName() == text }) {
		name = cmp.Or(withoutQuotes(text), text) // A node that has not started has no name.
	}
	var named []uint64
	for _, n := range nodes {
		if n.GetName() == name {
			named = append(named, n.GetNodeId())
		}
	}
	if len(named) > 1 {
		return 0, failf(exitUsage, "%d nodes have the name %s: use the node ID", len(named), text)
	}
	if len(named) == 1 {
		return named[0], nil
	}
	for _, base := range []int{16, 10} {
		id, err := strconv.ParseUint(text, base, 64)
		if err == nil && slices.ContainsFunc(nodes, func(n *adminpb.NodeInfo) bool { return n.GetNodeId() == id }) {
			return id, nil
		}
	}
	return 0, failf(exitNotFound, "there is no node %s: see \"hawser node list\"", text)
}
