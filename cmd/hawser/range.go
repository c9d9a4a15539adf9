package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func (a *app) rangeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "range",
		Short: "Inspect, split, merge, move and check ranges",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	conn := &connection{environ: a.environ}
	conn.addFlags(cmd)
	cmd.AddCommand(a.rangeMoveCommand(conn), a.rangeMergeCommand(conn), a.rangeCheckCommand(conn))
	cmd.AddCommand(a.rangeListCommand(conn), a.rangeDescribeCommand(conn), a.rangeSplitCommand(conn), a.transferLeaderCommand(conn))
	return cmd
}

func (a *app) rangeListCommand(conn *connection) *cobra.Command {
	var format outputFormat
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the ranges in key order",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.rangeList(cmd.Context(), conn, format)
		},
	}
	format.addFlag(cmd)
	return cmd
}

func (a *app) rangeList(ctx context.Context, conn *connection, format outputFormat) error {
	srv, err := conn.open(ctx)
	if err != nil {
		return err
	}
	defer closeQuietly(srv.conn)
	resp, err := call(ctx, srv, srv.ListRanges, &adminpb.ListRangesRequest{})
	if err != nil {
		return err
	}
	list := listJSON{Revision: resp.GetRevision(), Ranges: []rangeInfoJSON{}}
	var rows [][]string
	for _, info := range resp.GetRanges() {
		r := rangeInfoOf(info)
		list.Ranges = append(list.Ranges, r)
		rows = append(rows, rangeRow(r, srv.nodeID, resp.GetNodes()))
	}
	if format == outputJSON {
		return writeJSON(a.stdout, list)
	}
	return writeTable(a.stdout, rangeHeader, rows)
}

func (a *app) rangeDescribeCommand(conn *connection) *cobra.Command {
	var format outputFormat
	cmd := &cobra.Command{
		Use:   "describe ID",
		Short: "Show one range and the state of its replica",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := parseRangeID(args[0])
			if err != nil {
				return err
			}
			return a.rangeDescribe(cmd.Context(), conn, id, format)
		},
	}
	format.addFlag(cmd)
	return cmd
}

func (a *app) rangeDescribe(ctx context.Context, conn *connection, id uint64, format outputFormat) error {
	srv, err := conn.open(ctx)
	if err != nil {
		return err
	}
	defer closeQuietly(srv.conn)
	resp, err := call(ctx, srv, srv.DescribeRange, &adminpb.DescribeRangeRequest{RangeId: id})
	if err != nil {
		return err
	}
	d := describeJSON{Range: rangeInfoOf(resp.GetRange())}
	if r := resp.GetRaft(); r != nil {
		d.Raft = &raftJSON{
			Term: r.GetTerm(), LeaderReplicaID: r.GetLeaderReplicaId(),
			CommitIndex: r.GetCommitIndex(), AppliedIndex: r.GetAppliedIndex(),
			FirstIndex: r.GetFirstIndex(), LastIndex: r.GetLastIndex(),
			Queued: r.GetQueued(), Latches: r.GetLatches(),
		}
	}
	if format == outputJSON {
		return writeJSON(a.stdout, d)
	}
	rows := [][]string{
		{"start", boundary(d.Range.Start)},
		{"end", boundary(d.Range.End)},
		{"epoch", strconv.FormatUint(d.Range.Epoch, 10)},
		{"replicas", replicaList(d.Range.Replicas)},
		{"replica set version", strconv.FormatUint(d.Range.ReplicaSetVersion, 10)},
		{"active", strconv.FormatBool(d.Range.Active)},
		{"live keys", strconv.FormatInt(d.Range.LiveKeys, 10)},
		{"approximate bytes", strconv.FormatUint(d.Range.ApproximateBytes, 10)},
		{"resolved revision", strconv.FormatInt(d.Range.Resolved, 10)},
		{"scrubbed", d.Range.scrubbedText()},
	}
	if d.Range.Damaged {
		rows = append(rows, []string{"damaged", "true"})
	}
	if r := d.Raft; r == nil {
		rows = append(rows, []string{"raft", "not loaded"})
	} else {
		rows = append(rows,
			[]string{"raft term", strconv.FormatUint(r.Term, 10)},
			[]string{"raft leader replica", strconv.FormatUint(r.LeaderReplicaID, 10)},
			[]string{"raft committed", strconv.FormatUint(r.CommitIndex, 10)},
			[]string{"raft applied", strconv.FormatUint(r.AppliedIndex, 10)},
			[]string{"raft log", fmt.Sprintf("%d to %d", r.FirstIndex, r.LastIndex)},
			[]string{"queued writes", strconv.FormatUint(r.Queued, 10)},
			[]string{"latches", strconv.FormatUint(r.Latches, 10)},
		)
	}
	return writeTable(a.stdout, []string{"range", strconv.FormatUint(d.Range.ID, 10)}, rows)
}

// splitOptions are what `range split` was asked for: keys, or one range.
type splitOptions struct {
	keysFile     string
	hexKeys      bool
	keyFormat    keyFormat
	id           string
	skipExisting bool
	format       outputFormat
}

func (a *app) rangeSplitCommand(conn *connection) *cobra.Command {
	var o splitOptions
	cmd := &cobra.Command{
		Use:   "split KEY... | --keys-file FILE | --id N",
		Short: "Split ranges at keys, or halve one by size",
		Long: `Each KEY becomes the first key of a new range. Keys may be given in any order. The
command stops at the first split that fails and prints the completed ones. With --id, the
range is split near the middle of its data.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.rangeSplit(cmd.Context(), conn, args, o)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.keysFile, "keys-file", "", "file with one key per line, - for standard input; blank lines are skipped")
	f.BoolVar(&o.hexKeys, "hex", false, "keys are given in hexadecimal")
	o.keyFormat.addFlag(cmd)
	f.StringVar(&o.id, "id", "", "split this range in half by size")
	f.BoolVar(&o.skipExisting, "skip-existing", false, "skip keys that are already boundaries")
	o.format.addFlag(cmd)
	return cmd
}

func (a *app) rangeSplit(ctx context.Context, conn *connection, args []string, o splitOptions) error {
	requests, err := a.splitRequests(args, o)
	if err != nil {
		return err
	}
	srv, err := conn.open(ctx)
	if err != nil {
		return err
	}
	defer closeQuietly(srv.conn)
	s := &splits{srv: srv, skipExisting: o.skipExisting}
	tick := time.NewTicker(progressEvery)
	defer tick.Stop()
	stop := a.tellProgress(s, len(requests), tick.C)
	done, err := s.run(ctx, byHalves(requests))
	stop()
	// What was done is printed in either case: it stays done.
	return errors.Join(err, a.writeSplits(done, o.format))
}

// describeSplitFailure says which of several splits failed, that one whose answer
// is missing may have been done, and how to go on past a boundary.
func describeSplitFailure(err error, req *adminpb.SplitRangeRequest) error {
	var exit *exitError
	if !errors.As(err, &exit) {
		return err
	}
	what := fmt.Sprintf("split of range %d", req.GetRangeId())
	if key := req.GetKey(); key != nil {
		what = "split at " + adminpb.KeyText(key)
	}
	switch exit.code {
	case exitNoAnswer:
		return failf(exit.code, "%s: %w; the split may still have succeeded; check with \"hawser range list\"", what, exit.err)
	case exitBoundary:
		return failf(exit.code, "%s: %w; use --skip-existing to ignore such keys", what, exit.err)
	}
	return failf(exit.code, "%s: %w", what, exit.err)
}

func (a *app) writeSplits(done splitsJSON, format outputFormat) error {
	if format == outputJSON {
		return writeJSON(a.stdout, done)
	}
	for _, key := range done.Existing {
		if _, err := fmt.Fprintf(a.stdout, "%s is a boundary already\n", boundary(key)); err != nil {
			return err
		}
	}
	if len(done.Splits) == 0 {
		return nil
	}
	var rows [][]string
	for _, s := range done.Splits {
		rows = append(rows, []string{
			boundary(s.Right.Start), strconv.FormatUint(s.Left.ID, 10), strconv.FormatUint(s.Right.ID, 10),
		})
	}
	return writeTable(a.stdout, []string{"SPLIT AT", "LEFT", "RIGHT"}, rows)
}

// splitRequests checks everything that can be checked before the first split.
func (a *app) splitRequests(args []string, o splitOptions) ([]*adminpb.SplitRangeRequest, error) {
	if o.hexKeys {
		if o.keyFormat != keysByDefault && o.keyFormat != keysInHex {
			return nil, failf(exitUsage, "--hex contradicts --key-format %s", o.keyFormat)
		}
		o.keyFormat = keysInHex
	}
	keys := make([][]byte, len(args))
	for i, arg := range args {
		var err error
		if keys[i], err = o.keyFormat.argument(arg, a.stderr); err != nil {
			return nil, err
		}
	}
	if o.keysFile != "" {
		fromFile, err := a.readKeys(o.keysFile, o.keyFormat)
		if err != nil {
			return nil, failf(exitUsage, "--keys-file: %w", err)
		}
		keys = append(keys, fromFile...)
	}
	if o.id != "" {
		if len(keys) > 0 {
			return nil, failf(exitUsage, "--id and keys exclude each other")
		}
		id, err := parseRangeID(o.id)
		if err != nil {
			return nil, err
		}
		return []*adminpb.SplitRangeRequest{{At: &adminpb.SplitRangeRequest_RangeId{RangeId: id}}}, nil
	}
	if len(keys) == 0 && o.keysFile != "" {
		return nil, failf(exitUsage, "--keys-file: %s has no keys", o.keysFile)
	}
	if len(keys) == 0 {
		return nil, failf(exitUsage, "name at least one key, or --keys-file, or --id")
	}
	requests := make([]*adminpb.SplitRangeRequest, len(keys))
	for i, key := range keys {
		if len(key) == 0 {
			return nil, failf(exitUsage, "the empty key is the start of the keyspace; nothing can be split there")
		}
		requests[i] = &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: key}}
	}
	return requests, nil
}

func parseRangeID(text string) (uint64, error) {
	id, err := strconv.ParseUint(text, 10, 64)
	if err != nil || id == 0 {
		return 0, failf(exitUsage, "%q is not a range id: a whole number from 1", text)
	}
	return id, nil
}
