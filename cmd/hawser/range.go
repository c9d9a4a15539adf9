package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func rangeCommand(a *app) *cobra.Command {
	cmd := group("range", "Find, split, scatter, merge, move, check and recover ranges", "")
	e := a.newEnv(cmd)
	a.addWithOutput(cmd, rangeListCommand(e), rangeDescribeCommand(e),
		rangeSplitCommand(e), rangeScatterCommand(e), rangeMoveCommand(e), rangeMergeCommand(e), rangeCheckCommand(e), rangeRecoverCommand(e))
	cmd.AddCommand(transferLeaderCommand(e))
	return cmd
}

var rangeHeader = []string{"ID", "START", "END", "EPOCH", "ACTIVE", "KEYS", "BYTES", "RESOLVED", "LEADER", "REPLICAS", "SCRUBBED", "READS/S", "WRITES/S", "RULE"}

// rangeRow has no figures if no node supplied any.
func rangeRow(r *adminpb.RangeInfo, names map[uint64]string) []string {
	figures := cells(r.Active, r.LiveKeys, r.ApproximateBytes, r.Resolved)
	if r.FiguresNodeId == 0 {
		figures = []string{"-", "-", "-", "-"}
	}
	if r.Damaged {
		figures[0] = "damaged"
	}
	d := r.Desc
	replicas := replicaList(d, func(replica *rangepb.Replica) string { return nodeName(replica.NodeId, names) })
	return slices.Concat(cells(d.GetRangeId(), boundary(d.GetStart()), boundary(d.GetEnd()), d.GetEpoch()), figures,
		cells(nodeName(r.LeaderNodeId, names), replicas, scrubbedText(r), known(r.ReadsPerSecond, "-", rateText), known(r.WritesPerSecond, "-", rateText), orDash(r.Rule)))
}

// replicaList lists the replicas by some name, and marks the learners.
func replicaList(d *rangepb.RangeDescriptor, name func(*rangepb.Replica) string) string {
	return strings.Join(each(d.GetReplicas(), func(r *rangepb.Replica) string {
		if r.Learner {
			return name(r) + "(learner)"
		}
		return name(r)
	}), ",")
}

func rangeDescribeCommand(e env) *cobra.Command {
	cmd := &cobra.Command{Use: "describe ID | --key KEY", Short: "Show one range, and why it is or is not being moved, split or merged"}
	key := e.addRangeKey(cmd, keyInsteadOfID, cobra.ExactArgs(1))
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		id, _, err := key.rangeID(cmd.Context(), args)
		if err != nil {
			return err
		}
		return show(cmd.Context(), e, (*admin).DescribeRange, &adminpb.DescribeRangeRequest{RangeId: id}, e.printRange)
	}
	return cmd
}

// printRange prints the answer of `range describe`.
func (e env) printRange(resp *adminpb.DescribeRangeResponse) {
	info, d := resp.Range, resp.Range.GetDesc()
	rows := [][]string{
		{"start", boundary(d.GetStart())},
		{"end", boundary(d.GetEnd())},
		cells("epoch", d.GetEpoch()),
		{"replicas", replicaList(d, func(r *rangepb.Replica) string { return fmt.Sprintf("%d@%x", r.ReplicaId, r.NodeId) })},
		cells("replica set version", d.GetReplicaSetVersion()),
		cells("active", info.GetActive()),
		cells("live keys", info.GetLiveKeys()),
		cells("approximate bytes", info.GetApproximateBytes()),
		cells("resolved revision", info.GetResolved()),
		{"scrubbed", scrubbedText(info)},
		{"rule", orDash(info.GetRule())},
	}
	if info != nil && info.WritesPerSecond != nil {
		rows = append(rows, cells("reads per second", rateText(info.GetReadsPerSecond())), cells("writes per second", rateText(info.GetWritesPerSecond())))
	}
	if info.GetDamaged() {
		rows = append(rows, []string{"damaged", "true"})
	}
	if r := resp.Raft; r == nil {
		rows = append(rows, []string{"raft", "not loaded on the server that answers"})
	} else {
		rows = append(rows,
			cells("raft term", r.Term),
			cells("raft leader replica", r.LeaderReplicaId),
			cells("raft committed", r.CommitIndex),
			cells("raft applied", r.AppliedIndex),
			cells("raft log", fmt.Sprintf("%d to %d", r.FirstIndex, r.LastIndex)),
			cells("queued writes", r.Queued),
			cells("latches", r.Latches),
		)
	}
	for _, sentence := range resp.Explanations {
		rows = append(rows, []string{"planner", sentence})
	}
	e.out.json(describedRangeJSON(resp))
	e.out.table(cells("range", d.GetRangeId()), rows)
}

func parseRangeID(text string) (uint64, error) {
	id, err := strconv.ParseUint(text, 10, 64)
	if err != nil || id == 0 {
		return 0, failf(exitUsage, "%q is not a range id: a whole number from 1", text)
	}
	return id, nil
}
