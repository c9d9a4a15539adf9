package main

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// exitCorrupt: `range check` has found a corrupt replica, or replicas that differ.
const exitCorrupt = 9

func (a *app) rangeCheckCommand(conn *connection) *cobra.Command {
	var format outputFormat
	cmd := &cobra.Command{
		Use:   "check [ID...]",
		Short: "Compare the replicas of ranges, and replace those that are corrupt",
		Long: `Each voter of a range reads all its data and hashes it at one revision. A replica that is
unreadable, or differs from a majority, is stopped and replaced. Without a majority, the check
raises the CORRUPT alarm and changes nothing. Each voter also compares its counts and indexes
with its data, and rebuilds what differs. Without IDs it checks all ranges.

Exit codes: 9 if it found corruption, 7 if some replicas could not be compared.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			req := &adminpb.CheckRangesRequest{}
			for _, arg := range args {
				id, err := parseRangeID(arg)
				if err != nil {
					return err
				}
				req.RangeIds = append(req.RangeIds, id)
			}
			return a.rangeCheck(cmd.Context(), conn, req, format)
		},
	}
	format.addFlag(cmd)
	return cmd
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

// checkReport collects the results of a check.
type checkReport struct {
	checkJSON
	started  bool
	names    map[uint64]string
	outcomes map[adminpb.RangeCheck_Outcome]uint64
}

func (a *app) rangeCheck(ctx context.Context, conn *connection, req *adminpb.CheckRangesRequest, format outputFormat) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	report := &checkReport{checkJSON: checkJSON{Ranges: []rangeCheckJSON{}}, outcomes: map[adminpb.RangeCheck_Outcome]uint64{}}
	srv, err := conn.open(ctx)
	if err == nil {
		defer closeQuietly(srv.conn)
		// A large range takes long, so only the first response has a deadline.
		late := time.AfterFunc(srv.timeout, func() { cancel(failf(exitNoAnswer, "%s does not answer, or its cluster has no quorum", srv.endpoint)) })
		defer late.Stop()
		err = srv.explain(report.receive(ctx, srv, req, newJobMeter(a.stderr), late))
	}
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if errors.Is(err, context.Canceled) {
		err = failf(exitInterrupted, "%w; the check has stopped, but repairs that it started continue", errInterrupted)
	}
	if !report.started {
		return err
	}
	var printErr error
	if format == outputJSON {
		printErr = writeJSON(a.stdout, report.checkJSON)
	} else {
		printErr = report.print(a.stdout)
	}
	return errors.Join(report.verdict(), err, printErr)
}

func (r *checkReport) receive(ctx context.Context, srv *admin, req *adminpb.CheckRangesRequest, meter *jobMeter, late *time.Timer) error {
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

func (r *checkReport) add(c *adminpb.RangeCheck) {
	word := func(value fmt.Stringer, prefix string) string {
		return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(value.String(), prefix)), "_", "-")
	}
	out := rangeCheckJSON{RangeID: c.RangeId, Outcome: word(c.Outcome, "OUTCOME_"), Revision: c.Revision}
	for _, x := range c.Replicas {
		out.Replicas = append(out.Replicas, replicaCheckJSON{
			NodeID: x.NodeId, NodeName: r.names[x.NodeId], ReplicaID: x.ReplicaId, State: word(x.State, "STATE_"),
			Hash: hex.EncodeToString(x.Hash), Versions: x.Versions, Bytes: x.Bytes, Error: x.Error,
			Rebuilt: x.Rebuilt, DerivedChecked: x.DerivedChecked,
		})
	}
	r.Ranges = append(r.Ranges, out)
	r.outcomes[c.Outcome]++
}

// print lists the replicas of the ranges that are not consistent or were repaired, and then the totals.
func (r *checkReport) print(w io.Writer) error {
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
			rows = append(rows, []string{
				strconv.FormatUint(c.RangeID, 10), strconv.FormatInt(c.Revision, 10), printable(nodeName(x.NodeID, r.names)), x.State,
				orDash(x.Hash[:min(len(x.Hash), 12)]), strconv.FormatUint(x.Versions, 10), orDash(printable(x.Error)),
			})
		}
	}
	if len(rows) > 0 {
		if err := writeTable(w, []string{"RANGE", "REVISION", "NODE", "STATE", "HASH", "VERSIONS", "DETAIL"}, rows); err != nil {
			return err
		}
	}
	_, err := fmt.Fprintf(w, "Checked %s: %d consistent.\n", risk.Amount(len(r.Ranges), "range"), r.outcomes[adminpb.RangeCheck_OUTCOME_CONSISTENT])
	if err == nil && rebuilt > 0 {
		_, err = fmt.Fprintf(w, "Rebuilt the derived state of %s.\n", risk.Amount(rebuilt, "replica"))
	}
	return err
}

// verdict returns the error for the worst outcome.
func (r *checkReport) verdict() error {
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
