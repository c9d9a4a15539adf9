package main

import (
	"context"
	"encoding/hex"
	"errors"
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
	checkJSON
	started  bool
	names    map[uint64]string
	outcomes map[adminpb.RangeCheck_Outcome]uint64
}

func rangeCheckCommand(e env) *cobra.Command {
	r := &rangeCheck{env: e, checkJSON: checkJSON{Ranges: []rangeCheckJSON{}}, outcomes: map[adminpb.RangeCheck_Outcome]uint64{}}
	return &cobra.Command{
		Use:   "check [ID...]",
		Short: "Compare the replicas of ranges, and replace those that are corrupt",
		Long: `Each voter of a range reads all its data and hashes it at one revision. A replica that is
unreadable, or differs from a majority, is stopped and replaced. Without a majority, the check
raises the CORRUPT alarm and changes nothing. Each voter also compares its counts and indexes
with its data, and rebuilds what differs. Without IDs it checks all ranges.

Exit codes: 9 if it found corruption, 7 if some replicas could not be compared.`,
		RunE: r.run,
	}
}

// The JSON of `range check`.
type (
	checkJSON struct {
		// Finished is false if the check ended before the last range.
		Finished bool             `json:"finished"`
		Ranges   []rangeCheckJSON `json:"ranges"`
	}
	rangeCheckJSON struct {
		RangeID  uint64             `json:"range_id"`
		Outcome  string             `json:"outcome"`
		Revision int64              `json:"revision"`
		Replicas []replicaCheckJSON `json:"replicas"`
	}
	replicaCheckJSON struct {
		NodeID    uint64 `json:"node_id"`
		NodeName  string `json:"node_name"`
		ReplicaID uint64 `json:"replica_id"`
		State     string `json:"state"`
		Hash      string `json:"hash"`
		Versions  uint64 `json:"versions"`
		Bytes     uint64 `json:"bytes"`
		Error     string `json:"error,omitempty"`
		// Rebuilt counts the mismatches of derived state that the check repaired.
		Rebuilt        uint64 `json:"rebuilt"`
		DerivedChecked bool   `json:"derived_checked"`
	}
)

func (r *rangeCheck) run(cmd *cobra.Command, args []string) error {
	req := &adminpb.CheckRangesRequest{}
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
			r.add(resp.Result)
		}
		meter.update(time.Now(), &adminpb.PlannerJob{Id: "check", RemainingRanges: resp.RemainingRanges})
	}
	if r.Finished = err == io.EOF; r.Finished {
		return nil
	}
	return err
}

func (r *rangeCheck) add(c *adminpb.RangeCheck) {
	out := rangeCheckJSON{RangeID: c.RangeId, Outcome: adminpb.EnumWord(c.Outcome, "OUTCOME_"), Revision: c.Revision}
	for _, x := range c.Replicas {
		out.Replicas = append(out.Replicas, replicaCheckJSON{
			NodeID: x.NodeId, NodeName: r.names[x.NodeId], ReplicaID: x.ReplicaId, State: adminpb.EnumWord(x.State, "STATE_"),
			Hash: hex.EncodeToString(x.Hash), Versions: x.Versions, Bytes: x.Bytes, Error: x.Error,
			Rebuilt: x.Rebuilt, DerivedChecked: x.DerivedChecked,
		})
	}
	r.Ranges = append(r.Ranges, out)
	r.outcomes[c.Outcome]++
}

// print lists the replicas of the ranges that are not consistent or were repaired, and then the totals.
func (r *rangeCheck) print() {
	r.out.json(r.checkJSON)
	var rows [][]string
	var rebuilt uint64
	for _, c := range r.Ranges {
		if c.Outcome == "consistent" && !slices.ContainsFunc(c.Replicas, func(x replicaCheckJSON) bool { return x.Rebuilt > 0 }) {
			continue
		}
		for _, x := range c.Replicas {
			if x.Rebuilt > 0 {
				rebuilt++
				x.Error = strings.TrimSuffix("its derived state was wrong, and is rebuilt; "+x.Error, "; ")
			}
			rows = append(rows, cells(c.RangeID, c.Revision, printable(nodeName(x.NodeID, r.names)), x.State,
				orDash(x.Hash[:min(len(x.Hash), 12)]), x.Versions, orDash(printable(x.Error))))
		}
	}
	if len(rows) > 0 {
		r.out.table([]string{"RANGE", "REVISION", "NODE", "STATE", "HASH", "VERSIONS", "DETAIL"}, rows)
	}
	r.out.line("Checked %s: %d consistent.", risk.Amount(len(r.Ranges), "range"), r.outcomes[adminpb.RangeCheck_OUTCOME_CONSISTENT])
	if rebuilt > 0 {
		r.out.line("Rebuilt the derived state of %s.", risk.Amount(rebuilt, "replica"))
	}
}

// verdict returns the error for the worst outcome.
func (r *rangeCheck) verdict() error {
	if n := r.outcomes[adminpb.RangeCheck_OUTCOME_NO_MAJORITY]; n > 0 {
		return failf(exitCorrupt, "replicas differ without a majority in %s, so the CORRUPT alarm is raised: start any stopped nodes and check again, or restore a backup", risk.Amount(n, "range"))
	}
	if n := r.outcomes[adminpb.RangeCheck_OUTCOME_CORRUPT]; n > 0 {
		return failf(exitCorrupt, `found corrupt replicas in %s; they are stopped, and the planner replaces them if it is on and good copies remain: see "hawser job list"`, risk.Amount(n, "range"))
	}
	if n := r.outcomes[adminpb.RangeCheck_OUTCOME_INCOMPLETE]; n > 0 && r.Finished {
		return failf(exitPrecondition, "some replicas of %s could not be compared; check again when their nodes are up", risk.Amount(n, "range"))
	}
	return nil
}
