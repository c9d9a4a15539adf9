package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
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
	list := listJSON{Revision: resp.Revision, Ranges: []rangeInfoJSON{}}
	var rows [][]string
	for _, info := range resp.Ranges {
		r := rangeInfoOf(info)
		list.Ranges, rows = append(list.Ranges, r), append(rows, rangeRow(r, resp.Nodes))
	}
	e.out.json(list)
	e.out.table(rangeHeader, rows)
}

var rangeHeader = []string{"ID", "START", "END", "EPOCH", "ACTIVE", "KEYS", "BYTES", "RESOLVED", "LEADER", "REPLICAS", "SCRUBBED"}

// rangeRow has no figures if no node supplied any.
func rangeRow(r rangeInfoJSON, names map[uint64]string) []string {
	figures := cells(r.Active, r.LiveKeys, r.ApproximateBytes, r.Resolved)
	if r.FiguresNodeID == 0 {
		figures = []string{"-", "-", "-", "-"}
	}
	if r.Damaged {
		figures[0] = "damaged"
	}
	replicas := r.replicasText(func(replica replicaJSON) string { return nodeName(replica.NodeID, names) })
	return slices.Concat(cells(r.ID, boundary(r.Start), boundary(r.End), r.Epoch), figures, cells(nodeName(r.LeaderNodeID, names), replicas, r.scrubbedText()))
}

// replicasText lists the replicas by some name, and marks the learners.
func (r rangeJSON) replicasText(name func(replicaJSON) string) string {
	texts := make([]string, len(r.Replicas))
	for i, replica := range r.Replicas {
		if texts[i] = name(replica); replica.Learner {
			texts[i] += "(learner)"
		}
	}
	return strings.Join(texts, ",")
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
	d := describeJSON{Range: rangeInfoOf(resp.Range)}
	rows := [][]string{
		{"start", boundary(d.Range.Start)},
		{"end", boundary(d.Range.End)},
		cells("epoch", d.Range.Epoch),
		{"replicas", d.Range.replicasText(func(r replicaJSON) string { return fmt.Sprintf("%d@%x", r.ReplicaID, r.NodeID) })},
		cells("replica set version", d.Range.ReplicaSetVersion),
		cells("active", d.Range.Active),
		cells("live keys", d.Range.LiveKeys),
		cells("approximate bytes", d.Range.ApproximateBytes),
		cells("resolved revision", d.Range.Resolved),
		{"scrubbed", d.Range.scrubbedText()},
	}
	if d.Range.Damaged {
		rows = append(rows, []string{"damaged", "true"})
	}
	if r := resp.Raft; r == nil {
		rows = append(rows, []string{"raft", "not loaded"})
	} else {
		d.Raft = &raftJSON{r.Term, r.LeaderReplicaId, r.CommitIndex, r.AppliedIndex, r.FirstIndex, r.LastIndex, r.Queued, r.Latches}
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
	e.out.json(d)
	e.out.table(cells("range", d.Range.ID), rows)
}

func parseRangeID(text string) (uint64, error) {
	id, err := strconv.ParseUint(text, 10, 64)
	if err != nil || id == 0 {
		return 0, failf(exitUsage, "%q is not a range id: a whole number from 1", text)
	}
	return id, nil
}
