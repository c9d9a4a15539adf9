package main

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func transferLeaderCommand(e env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "transfer-leader ID NODE",
		Short: "Transfer the leadership of a range to a node",
		Long: `Transfers the leadership of range ID to NODE, a name or ID from "hawser node list".
Clients see no errors. The cluster balances leaders automatically and may move this one again.
A node that the range's rule does not prefer is refused while a preferred one can lead.`,
	}
	key := e.addRangeKey(cmd, keyInsteadOfID, cobra.ExactArgs(2))
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return e.transferLeader(cmd, key, args) }
	return cmd
}

// transferLeader is `range transfer-leader`.
func (e env) transferLeader(cmd *cobra.Command, key *rangeKey, args []string) error {
	id, names, err := key.rangeID(cmd.Context(), args)
	if err != nil {
		return err
	}
	to, err := e.nodes(cmd.Context(), names[0])
	if err != nil {
		return err
	}
	return show(cmd.Context(), e, (*admin).TransferLeader, &adminpb.TransferLeaderRequest{RangeId: id, NodeId: to[0]}, func(*adminpb.TransferLeaderResponse) {
		e.out.line("node %s leads range %d", printable(names[0]), id)
	})
}

// nodeOf finds a node by its name, or by its id: in hexadecimal, as tables have it, or else in decimal, as JSON does.
func nodeOf(text string, nodes []*adminpb.NodeInfo) (uint64, error) {
	if text == "" { // It would find a node that has not started.
		return 0, failf(exitUsage, "the node's name is empty: see \"hawser node list\"")
	}
	name := text
	if !slices.ContainsFunc(nodes, func(n *adminpb.NodeInfo) bool { return n.GetName() == text }) {
		name = cmp.Or(withoutQuotes(text), text) // A node that has not started has no name.
	}
	named := slices.DeleteFunc(slices.Clone(nodes), func(n *adminpb.NodeInfo) bool { return n.GetName() != name })
	if len(named) > 1 {
		return 0, failf(exitUsage, "%d nodes have the name %s: use the node ID", len(named), text)
	}
	if len(named) == 1 {
		return named[0].GetNodeId(), nil
	}
	for _, base := range []int{16, 10} {
		id, err := strconv.ParseUint(text, base, 64)
		if err == nil && slices.ContainsFunc(nodes, func(n *adminpb.NodeInfo) bool { return n.GetNodeId() == id }) {
			return id, nil
		}
	}
	return 0, failf(exitNotFound, "there is no node %s: see \"hawser node list\"", text)
}
