package main

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// exitCorrupt: `range check` has found a corrupt replica, or replicas that differ.
const exitCorrupt = 9

// rangeCheck is `range check`. It collects the results as they arrive.
type rangeCheck struct {
	env
	key *rangeKey
	// finished is false if the check ended before the last range.
	started, finished bool
	names             map[uint64]string
	results           []*adminpb.RangeCheck
}

func rangeCheckCommand(e env) *cobra.Command {
	r := &rangeCheck{env: e}
	cmd := &cobra.Command{
		Use:   "check [ID...]",
		Short: "Compare the replicas of ranges, and replace those that are corrupt",
		Long: `Each voter of a range reads all its data and hashes it at one revision. A replica that is
unreadable, or differs from a majority, is stopped and replaced. Without a majority, the check
raises the CORRUPT alarm and changes nothing. Each voter also compares its counts and indexes
with its data, and rebuilds what differs. Without IDs it checks all ranges.

Exit codes: 9 if it found corruption, 7 if some replicas could not be compared.`,
		RunE: r.run,
	}
	r.key = e.addRangeKey(cmd, "check the range that holds this key", nil)
	return cmd
}

func (r *rangeCheck) run(cmd *cobra.Command, args []string) error {
	req := &adminpb.CheckRangesRequest{}
	if r.key.isSet() {
		id, _, err := r.key.rangeID(cmd.Context(), nil)
		if err != nil {
			return err
		}
		req.RangeIds = []uint64{id}
	}
	for _, arg := range args {
		id, err := parseRangeID(arg)
		if err != nil {
			return err
		}
		req.RangeIds = append(req.RangeIds, id)
	}
	ctx, cancel := context.WithCancelCause(cmd.Context())
	defer cancel(nil)
	srv, err := r.connect(ctx)
	if err == nil {
		// A large range takes long, so only the first response has a deadline.
		late := time.AfterFunc(srv.timeout, func() { cancel(failf(exitNoAnswer, "%s does not answer, or its cluster has no quorum", srv.endpoint)) })
		defer late.Stop()
		err = srv.explain(r.receive(ctx, srv, req, late))
	}
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if errors.Is(err, context.Canceled) {
		err = failf(exitInterrupted, "%w; the check has stopped, but repairs that it started continue", errInterrupted)
	}
	if r.started {
		r.print()
	}
	return errors.Join(r.verdict(), err)
}

func (r *rangeCheck) receive(ctx context.Context, srv *admin, req *adminpb.CheckRangesRequest, late *time.Timer) error {
	meter := newJobMeter(r.stderr)
	defer meter.erase()
	stream, err := srv.CheckRanges(ctx, req)
	for err == nil {
		var resp *adminpb.CheckRangesResponse
		if resp, err = stream.Recv(); err != nil {
			break
		}
		if resp.Result == nil {
			late.Stop()
			r.started, r.names = true, resp.Nodes
		} else {
			r.results = append(r.results, resp.Result)
		}
		meter.update(time.Now(), &adminpb.PlannerJob{Id: "check", RemainingRanges: resp.RemainingRanges})
	}
	if r.finished = err == io.EOF; r.finished {
		return nil
	}
	return err
}

// count returns the number of ranges with an outcome.
func (r *rangeCheck) count(outcome adminpb.RangeCheck_Outcome) int {
	return len(slices.DeleteFunc(slices.Clone(r.results), func(c *adminpb.RangeCheck) bool { return c.Outcome != outcome }))
}

func (r *rangeCheck) resultJSON(c *adminpb.RangeCheck) object {
	replicas := each(c.Replicas, func(x *adminpb.ReplicaCheck) object {
		return fields(x, "node_id").
			with("node_name", r.names[x.NodeId]).
			and(x, "replica_id").
			with("state", adminpb.EnumWord(x.State, "STATE_")).
			with("hash", hex.EncodeToString(x.Hash)).
			and(x, "versions", "bytes", "error,omitempty", "rebuilt", "derived_checked")
	})
	return fields(c, "range_id").
		with("outcome", adminpb.EnumWord(c.Outcome, "OUTCOME_")).
		and(c, "revision").
		with("replicas", nullUnless(len(replicas) > 0, replicas))
}

// print lists the replicas of the ranges that are not consistent or were repaired, and then the totals.
func (r *rangeCheck) print() {
	r.out.json(object{{"finished", r.finished}, {"ranges", each(r.results, r.resultJSON)}})
	var rows [][]string
	var rebuilt uint64
	for _, c := range r.results {
		if c.Outcome == adminpb.RangeCheck_OUTCOME_CONSISTENT && !slices.ContainsFunc(c.Replicas, func(x *adminpb.ReplicaCheck) bool { return x.Rebuilt > 0 }) {
			continue
		}
		for _, x := range c.Replicas {
			detail := x.Error
			if x.Rebuilt > 0 {
				rebuilt++
				detail = strings.TrimSuffix("its derived state was wrong, and is rebuilt; "+detail, "; ")
			}
			rows = append(rows, cells(c.RangeId, c.Revision, printable(nodeName(x.NodeId, r.names)), adminpb.EnumWord(x.State, "STATE_"),
				orDash(fmt.Sprintf("%.6x", x.Hash)), x.Versions, orDash(printable(detail))))
		}
	}
	if len(rows) > 0 {
		r.out.table([]string{"RANGE", "REVISION", "NODE", "STATE", "HASH", "VERSIONS", "DETAIL"}, rows)
	}
	r.out.line("Checked %s: %d consistent.", risk.Amount(len(r.results), "range"), r.count(adminpb.RangeCheck_OUTCOME_CONSISTENT))
	if rebuilt > 0 {
		r.out.line("Rebuilt the derived state of %s.", risk.Amount(rebuilt, "replica"))
	}
}

// verdict returns the error for the worst outcome.
func (r *rangeCheck) verdict() error {
	if n := r.count(adminpb.RangeCheck_OUTCOME_NO_MAJORITY); n > 0 {
		return failf(exitCorrupt, "replicas differ without a majority in %s, so the CORRUPT alarm is raised: start any stopped nodes and check again, or restore a backup", risk.Amount(n, "range"))
	}
	if n := r.count(adminpb.RangeCheck_OUTCOME_CORRUPT); n > 0 {
		return failf(exitCorrupt, `found corrupt replicas in %s; they are stopped, and the planner replaces them if it is on and good copies remain: see "hawser job list"`, risk.Amount(n, "range"))
	}
	if n := r.count(adminpb.RangeCheck_OUTCOME_INCOMPLETE); n > 0 && r.finished {
		return failf(exitPrecondition, "some replicas of %s could not be compared; check again when their nodes are up", risk.Amount(n, "range"))
	}
	return nil
}
