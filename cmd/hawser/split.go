package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

const (
	// splitsAtOnce is how many splits are asked for at a time. They share syncs of
	// the server's disk; more would gain little and delay its clients.
	splitsAtOnce = 8
	// oneByOne is up to how many splits are asked for one by one: then the ids of the
	// new ranges follow from the keys.
	oneByOne = 64
	// progressEvery is how often the progress of many splits is told.
	progressEvery = time.Second
	// loadSplitWait is how long the server may take to sample the load of a range.
	loadSplitWait = time.Minute
)

// rangeSplit is `range split`, which is given keys or one range.
type rangeSplit struct {
	env
	keysFile     string
	hexKeys      bool
	id, by       string
	key          *rangeKey
	skipExisting bool

	total int
	mu    sync.Mutex
	done  []*adminpb.SplitRangeResponse
	// existing are the keys that were boundaries already.
	existing [][]byte
	// told is when the progress was last printed, or the splits began.
	told time.Time
}

func rangeSplitCommand(e env) *cobra.Command {
	c := &rangeSplit{env: e}
	cmd := &cobra.Command{
		Use:   "split KEY... | --keys-file FILE | --id N | --key KEY --by size|load",
		Short: "Split ranges at keys, or halve one by size or load",
		Long: `Each KEY becomes the first key of a new range. Keys may be given in any order. The
command stops at the first split that fails and prints the completed ones. With --id or
--key, one range is split near the middle of its data, or with --by load where its load is halved.`,
		RunE: c.run,
	}
	f := cmd.Flags()
	f.StringVar(&c.keysFile, "keys-file", "", "file with one key per line, - for standard input; blank lines are skipped")
	f.BoolVar(&c.hexKeys, "hex", false, "keys are given in hexadecimal")
	c.key = e.addRangeKey(cmd, "halve the range that holds this key", nil)
	f.Var(choice(&c.by, "size", "load"), "by", "what to halve (default with --id: size)")
	f.StringVar(&c.id, "id", "", "halve this range")
	f.BoolVar(&c.skipExisting, "skip-existing", false, "skip keys that are already boundaries")
	return cmd
}

// run asks for the splits and returns the first failure. Nothing is asked for after that.
func (c *rangeSplit) run(cmd *cobra.Command, args []string) error {
	requests, err := c.requests(cmd.Context(), args)
	if err != nil {
		return err
	}
	if _, err := c.connect(cmd.Context()); err != nil {
		return err
	}
	c.total, c.told = len(requests), time.Now()
	calls, failed := errgroup.WithContext(context.Background()) // A failure lets the calls in flight finish.
	if calls.SetLimit(splitsAtOnce); len(requests) <= oneByOne {
		calls.SetLimit(1)
	}
	for _, r := range byHalves(requests) {
		calls.Go(func() error {
			if failed.Err() != nil {
				return nil
			}
			resp, err := ask(cmd.Context(), c.env, (*admin).SplitRange, r)
			return c.put(r, resp, err)
		})
	}
	err = calls.Wait()
	c.print() // What was done stays done, also after a failure.
	return err
}

// requests checks everything that can be checked before the first split.
func (c *rangeSplit) requests(ctx context.Context, args []string) ([]*adminpb.SplitRangeRequest, error) {
	if c.hexKeys {
		if c.keyFormat != keysByDefault && c.keyFormat != keysInHex {
			return nil, failf(exitUsage, "--hex contradicts --key-format %s", c.keyFormat)
		}
		c.keyFormat = keysInHex
	}
	keys := make([][]byte, len(args))
	for i, arg := range args {
		var err error
		if keys[i], err = c.decodeKey(arg); err != nil {
			return nil, err
		}
	}
	if c.keysFile != "" {
		fromFile, err := readKeys(c.app, c.keysFile, c.keyFormat)
		if err != nil {
			return nil, failf(exitUsage, "--keys-file: %w", err)
		}
		keys = append(keys, fromFile...)
	}
	switch {
	case (c.id != "" || c.key.isSet()) && len(keys) > 0, c.id != "" && c.key.isSet():
		return nil, failf(exitUsage, "--id, --key and keys exclude each other")
	case c.key.isSet() && c.by == "":
		return nil, failf(exitUsage, "--key names a range to halve, and needs --by size or --by load; to split at the key, give it without --key")
	case c.id != "" || c.key.isSet():
		r, err := c.halving(ctx)
		return []*adminpb.SplitRangeRequest{r}, err
	case c.by != "":
		return nil, failf(exitUsage, "--by halves one range; name it with --id or --key")
	case len(keys) == 0 && c.keysFile != "":
		return nil, failf(exitUsage, "--keys-file: %s has no keys", c.keysFile)
	case len(keys) == 0:
		return nil, failf(exitUsage, "name at least one key, or --keys-file, or --id")
	case slices.ContainsFunc(keys, func(key []byte) bool { return len(key) == 0 }):
		return nil, failf(exitUsage, "the empty key is the start of the keyspace; nothing can be split there")
	}
	return each(keys, func(key []byte) *adminpb.SplitRangeRequest {
		return &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: key}}
	}), nil
}

// halving returns the request that halves the range of --id or --key.
func (c *rangeSplit) halving(ctx context.Context) (*adminpb.SplitRangeRequest, error) {
	byLoad := c.by == "load"
	if byLoad {
		c.conn.serverWaits = loadSplitWait
	}
	id, _, err := c.key.rangeID(ctx, []string{c.id})
	if err == nil && byLoad {
		err = c.needRulesVersion(ctx, "--by load")
	}
	return &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_RangeId{RangeId: id}, ByLoad: byLoad}, err
}

// byHalves orders splits so that each range is cut near the middle of what is
// still to be cut in it, whatever the order of the keys: a range at the end of the
// keys, which clients may use, is cut a few times and not once for each key.
// Neighbours in the order cut different ranges. A key that comes again is last.
func byHalves(requests []*adminpb.SplitRangeRequest) []*adminpb.SplitRangeRequest {
	sorted := slices.SortedStableFunc(slices.Values(requests), func(a, b *adminpb.SplitRangeRequest) int { return bytes.Compare(a.GetKey(), b.GetKey()) })
	var distinct, again, ordered []*adminpb.SplitRangeRequest
	for i, r := range sorted {
		if i > 0 && bytes.Equal(r.GetKey(), sorted[i-1].GetKey()) {
			again = append(again, r)
			continue
		}
		distinct = append(distinct, r)
	}
	for parts := [][]*adminpb.SplitRangeRequest{distinct}; len(parts) > 0; parts = parts[1:] {
		if part, middle := parts[0], len(parts[0])/2; len(part) > 0 {
			ordered = append(ordered, part[middle])
			parts = append(parts, part[:middle], part[middle+1:])
		}
	}
	return append(ordered, again...)
}

// print prints what was done, in the order of keys.
func (c *rangeSplit) print() {
	slices.SortFunc(c.done, func(a, b *adminpb.SplitRangeResponse) int {
		return cmp.Or(bytes.Compare(a.Right.GetStart(), b.Right.GetStart()), cmp.Compare(a.Right.GetRangeId(), b.Right.GetRangeId()))
	})
	slices.SortFunc(c.existing, bytes.Compare)
	c.out.json(object{{"splits", each(c.done, splitJSON)}, {"existing", notNil(c.existing)}})
	for _, key := range c.existing {
		c.out.line("%s is a boundary already", boundary(key))
	}
	if len(c.done) > 0 {
		c.out.table([]string{"SPLIT AT", "LEFT", "RIGHT"}, each(c.done, func(r *adminpb.SplitRangeResponse) []string {
			return cells(boundary(r.Right.GetStart()), r.Left.GetRangeId(), r.Right.GetRangeId())
		}))
	}
}

// put records the result of a split and tells the progress now and then, or returns its failure.
func (c *rangeSplit) put(r *adminpb.SplitRangeRequest, resp *adminpb.SplitRangeResponse, err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case exitCodeIs(err, exitBoundary) && c.skipExisting:
		c.existing = append(c.existing, r.GetKey())
	case err != nil:
		return describeSplitFailure(err, r)
	default:
		c.done = append(c.done, resp)
	}
	if c.total > 1 && time.Since(c.told) >= progressEvery {
		c.told = time.Now()
		fmt.Fprintf(c.stderr, "%d of %d splits are done\n", len(c.done)+len(c.existing), c.total)
	}
	return nil
}

// describeSplitFailure says which of several splits failed, that one whose answer
// is missing may have been done, and how to go on past a boundary.
func describeSplitFailure(err error, req *adminpb.SplitRangeRequest) error {
	what := fmt.Sprintf("split of range %d", req.GetRangeId())
	if key := req.GetKey(); key != nil {
		what = "split at " + adminpb.KeyText(key)
	}
	switch {
	case exitCodeIs(err, exitNoAnswer):
		return fmt.Errorf("%s: %w; the split may still have succeeded; check with \"hawser range list\"", what, err)
	case exitCodeIs(err, exitBoundary):
		return fmt.Errorf("%s: %w; use --skip-existing to ignore such keys", what, err)
	}
	return fmt.Errorf("%s: %w", what, err)
}
