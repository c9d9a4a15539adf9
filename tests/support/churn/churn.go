// Package churn splits, moves and merges the ranges of a running cluster again and again, through
// the admin service. Tests run it beside a workload that must not notice.
package churn

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// pollInterval is the pause between two questions about a job.
	pollInterval = 50 * time.Millisecond
	// jobTimeout bounds one split, move or merge.
	jobTimeout = time.Minute
)

// Counts are the changes that have completed.
type Counts struct{ Splits, Moves, Merges int }

func (c Counts) String() string {
	return fmt.Sprintf("%d splits, %d moves, %d merges", c.Splits, c.Moves, c.Merges)
}

// Driver runs a split, a move and a merge side by side. It splits at the keys that it was offered and
// at every boundary that it has seen. Moves need a node without a replica of the range.
type Driver struct {
	admin adminpb.AdminClient
	seed  uint64

	mu     sync.Mutex
	keys   []string
	counts Counts
}

// New returns a driver that does not run yet.
func New(admin adminpb.AdminClient, seed uint64) *Driver {
	return &Driver{admin: admin, seed: seed}
}

// Offer adds a key to split at. It may be called while the driver runs.
func (d *Driver) Offer(key []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if i, found := slices.BinarySearch(d.keys, string(key)); !found && len(key) > 0 {
		d.keys = slices.Insert(d.keys, i, string(key))
	}
}

// Counts returns what has been done so far.
func (d *Driver) Counts() Counts {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.counts
}

// change makes one change. It returns the count to raise, or nil if it changed nothing.
type change func(context.Context, *rand.Rand, *adminpb.ListRangesResponse) (*int, error)

// Run changes ranges in rounds until ctx ends. After each round it rests as long as that took, so
// that a transaction over all ranges can finish, however slow the machine is. Run fails if a job
// does not end, or if a call fails for another reason than that the layout has changed or a range
// is busy.
func (d *Driver) Run(ctx context.Context) error {
	seeds := rand.New(rand.NewPCG(d.seed, 0))
	for {
		began, changes := time.Now(), []change{d.split, d.move, d.merge}
		errs := make([]error, len(changes))
		var round sync.WaitGroup
		for i, c := range changes {
			rng := rand.New(rand.NewPCG(seeds.Uint64(), 0))
			round.Go(func() { errs[i] = d.record(d.step(ctx, rng, c)) })
		}
		round.Wait()
		if ctx.Err() != nil {
			return nil
		}
		if err := errors.Join(errs...); err != nil {
			return fmt.Errorf("churn: after %s: %w", d.Counts(), err)
		}
		pause(ctx, max(time.Since(began), pollInterval))
	}
}

// record counts a change, and returns its error unless that is an expected rejection.
func (d *Driver) record(count *int, err error) error {
	switch status.Code(err) {
	case codes.OK:
		if count != nil {
			d.mu.Lock()
			defer d.mu.Unlock()
			*count++
		}
		return nil
	case codes.AlreadyExists, codes.NotFound, codes.FailedPrecondition, codes.Unavailable:
		return nil
	}
	return err
}

func (d *Driver) step(ctx context.Context, rng *rand.Rand, c change) (*int, error) {
	ctx, cancel := context.WithTimeout(ctx, jobTimeout)
	defer cancel()
	layout, err := d.admin.ListRanges(ctx, &adminpb.ListRangesRequest{})
	if err != nil {
		return nil, err
	}
	for _, r := range layout.Ranges {
		d.Offer(r.Desc.Start)
	}
	return c(ctx, rng, layout)
}

func (d *Driver) split(ctx context.Context, rng *rand.Rand, layout *adminpb.ListRangesResponse) (*int, error) {
	boundaries := make(map[string]bool, len(layout.Ranges))
	for _, r := range layout.Ranges {
		boundaries[string(r.Desc.Start)] = true
	}
	d.mu.Lock()
	keys := slices.DeleteFunc(slices.Clone(d.keys), func(key string) bool { return boundaries[key] })
	d.mu.Unlock()
	if len(keys) == 0 {
		return nil, nil
	}
	key := keys[rng.IntN(len(keys))]
	_, err := d.admin.SplitRange(ctx, &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(key)}})
	return &d.counts.Splits, err
}

func (d *Driver) move(ctx context.Context, rng *rand.Rand, layout *adminpb.ListRangesResponse) (*int, error) {
	desc := layout.Ranges[rng.IntN(len(layout.Ranges))].Desc
	var spare []uint64
	for node := range layout.Nodes {
		if !slices.ContainsFunc(desc.Replicas, func(r *rangepb.Replica) bool { return r.NodeId == node }) {
			spare = append(spare, node)
		}
	}
	if len(spare) == 0 {
		return nil, nil
	}
	slices.Sort(spare)
	r := &adminpb.MoveRangeRequest{
		RangeId: desc.RangeId, FromNodeId: desc.Replicas[rng.IntN(len(desc.Replicas))].NodeId, ToNodeId: spare[rng.IntN(len(spare))],
	}
	return await(ctx, &d.counts.Moves, &r.Poll, r, func() (*adminpb.JobProgress, error) { return d.admin.MoveRange(ctx, r) })
}

func (d *Driver) merge(ctx context.Context, rng *rand.Rand, layout *adminpb.ListRangesResponse) (*int, error) {
	if len(layout.Ranges) < 2 {
		return nil, nil
	}
	i := rng.IntN(len(layout.Ranges) - 1)
	r := &adminpb.MergeRangeRequest{RangeId: layout.Ranges[i].Desc.RangeId, RightRangeId: layout.Ranges[i+1].Desc.RangeId}
	return await(ctx, &d.counts.Merges, &r.Poll, r, func() (*adminpb.JobProgress, error) { return d.admin.MergeRange(ctx, r) })
}

// await starts a job and polls it until it ends. It returns count if the job was completed.
func await(ctx context.Context, count *int, poll *bool, request fmt.Stringer, ask func() (*adminpb.JobProgress, error)) (*int, error) {
	var last *adminpb.JobProgress
	for ; ; *poll = true {
		progress, err := ask()
		switch {
		case err != nil:
			return nil, fmt.Errorf("job {%s}, last seen as {%s}: %w", request, last, err)
		case progress.State == adminpb.JobProgress_STATE_DONE:
			return count, nil
		case progress.State != adminpb.JobProgress_STATE_RUNNING:
			return nil, nil
		}
		last = progress
		pause(ctx, pollInterval)
	}
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
