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
	cmd := group("range", "Inspect, split, merge, move and check ranges", "")
	e := a.newEnv(cmd)
	a.addWithOutput(cmd,
		&cobra.Command{Use: "list", Short: "List the ranges in key order", Args: cobra.NoArgs, RunE: showing(e, (*admin).ListRanges, e.printRanges)},
		&cobra.Command{Use: "describe ID", Short: "Show one range and the state of its replica", Args: cobra.ExactArgs(1), RunE: e.describeRange},
		rangeSplitCommand(e), rangeMoveCommand(e), rangeMergeCommand(e), rangeCheckCommand(e))
	cmd.AddCommand(transferLeaderCommand(e))
	return cmd
}

// printRanges prints the answer of `range list`.
func (e env) printRanges(resp *adminpb.ListRangesResponse) {
	e.out.json(fields(resp, "revision").with("ranges", each(resp.Ranges, rangeInfoJSON)))
	e.out.table(rangeHeader, each(resp.Ranges, func(r *adminpb.RangeInfo) []string { return rangeRow(r, resp.Nodes) }))
}

var rangeHeader = []string{"ID", "START", "END", "EPOCH", "ACTIVE", "KEYS", "BYTES", "RESOLVED", "LEADER", "REPLICAS", "SCRUBBED"}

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
	return slices.Concat(cells(d.GetRangeId(), boundary(d.GetStart()), boundary(d.GetEnd()), d.GetEpoch()), figures, cells(nodeName(r.LeaderNodeId, names), replicas, scrubbedText(r)))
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

// describeRange is `range describe`.
func (e env) describeRange(cmd *cobra.Command, args []string) error {
	id, err := parseRangeID(args[0])
	if err != nil {
		return err
	}
	return show(cmd.Context(), e, (*admin).DescribeRange, &adminpb.DescribeRangeRequest{RangeId: id}, e.printRange)
}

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
	}
	if info.GetDamaged() {
		rows = append(rows, []string{"damaged", "true"})
	}
	if r := resp.Raft; r == nil {
		rows = append(rows, []string{"raft", "not loaded"})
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
