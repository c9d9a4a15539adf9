package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

func rangeMoveCommand(e env) *cobra.Command {
	j := &job{env: e}
	cmd := j.addFlags(&cobra.Command{
		Use:   "move ID FROM TO",
		Short: "Move a replica of a range to another node",
		Long: `Copies range ID to node TO, then removes its replica from node FROM. Nodes are names or IDs
from "hawser node list". Unless the planner is off, it may move the replica again.`,
		Example: "  hawser range move --key /registry/pods/a n1 n4",
	})
	key := e.addRangeKey(cmd, keyInsteadOfID, cobra.ExactArgs(3))
	var allowFewerFailures bool
	addFewerFailuresFlag(cmd, &allowFewerFailures)
	cmd.RunE = startingJob(func(ctx context.Context, args []string) error { return j.moveRange(ctx, key, args, allowFewerFailures) })
	return cmd
}

// moveRange is `range move`.
func (j *job) moveRange(ctx context.Context, key *rangeKey, args []string, allowFewerFailures bool) error {
	id, names, err := key.rangeID(ctx, args)
	if err != nil {
		return err
	}
	nodes, err := j.nodes(ctx, names...)
	if err != nil {
		return err
	}
	requests := 0
	return j.follow(ctx, func(ctx context.Context, srv *admin, poll bool) (*adminpb.JobProgress, error) {
		request := &adminpb.MoveRangeRequest{RangeId: id, FromNodeId: nodes[0], ToNodeId: nodes[1], Poll: poll, AllowFewerFailures: allowFewerFailures}
		progress, err := srv.MoveRange(ctx, request)
		// The move may be impossible because an earlier request, whose answer was lost, has made it.
		if requests++; requests > 1 && !poll && status.Code(err) == codes.FailedPrecondition && risk.Refused(err) == nil {
			request.Poll = true
			return srv.MoveRange(ctx, request)
		}
		return progress, err
	}, object{{"range_id", id}, {"from_node_id", nodes[0]}, {"to_node_id", nodes[1]}},
		fmt.Sprintf("Moved range %d from %s to %s.", id, printable(names[0]), printable(names[1])))
}

func rangeMergeCommand(e env) *cobra.Command {
	j := &job{env: e}
	cmd := j.addFlags(&cobra.Command{
		Use:   "merge ID | --key KEY",
		Short: "Merge a range with its right neighbour",
		Long: `Range ID takes over the keys of the next range. If the two are on different nodes, replicas
are moved first. Repeating a merge that has completed merges the following range too.`,
	})
	key := e.addRangeKey(cmd, keyInsteadOfID, cobra.ExactArgs(1))
	cmd.RunE = startingJob(func(ctx context.Context, args []string) error { return j.mergeRange(ctx, key, args) })
	return cmd
}

// mergeRange is `range merge`. It fixes the neighbour first, so that no retry can merge a second one.
func (j *job) mergeRange(ctx context.Context, key *rangeKey, args []string) error {
	id, _, err := key.rangeID(ctx, args)
	if err != nil {
		return err
	}
	left, err := lookUp(ctx, j.conn, (*admin).DescribeRange, &adminpb.DescribeRangeRequest{RangeId: id})
	if err != nil {
		return err
	}
	if len(left.GetRange().GetDesc().GetEnd()) == 0 {
		return failf(exitPrecondition, "range %d is the last range and has no right neighbour; name the left one of the two ranges", id)
	}
	right := left.GetRightRangeId()
	return j.follow(ctx, func(ctx context.Context, srv *admin, poll bool) (*adminpb.JobProgress, error) {
		return srv.MergeRange(ctx, &adminpb.MergeRangeRequest{RangeId: id, RightRangeId: right, Poll: poll})
	}, object{{"range_id", id}, {"right_range_id", right}}, fmt.Sprintf("Merged range %d into range %d.", right, id))
}
