package stages

import (
	"context"
	"math"
	"slices"
	"testing"
	"time"
)

const ms = time.Millisecond

// manual is a clock that counts its readings.
type manual struct {
	now      time.Duration
	readings int
}

func (c *manual) read() time.Duration {
	c.readings++
	return c.now
}

func wantSpent(t *testing.T, s Summary, want map[Stage]time.Duration) {
	t.Helper()
	for _, stage := range All {
		if got := s.Spent(stage); got != want[stage] {
			t.Errorf("%s took %v, want %v", stage, got, want[stage])
		}
	}
}

func TestAnUnfinishedRequestShowsWhereItIsStuck(t *testing.T) {
	c := &manual{now: 9 * ms}
	ctx, r := With(t.Context(), c.read)
	From(context.WithoutCancel(ctx)).Add(Queue, 5*ms)
	r.Enter(Queue)
	c.now += ms
	r.Enter(Replication)
	c.now += 700 * ms
	wantSpent(t, r.Finish(), map[Stage]time.Duration{Queue: 6 * ms, Replication: 700 * ms})
}

func TestNoRecordDoesNothing(t *testing.T) {
	r := From(t.Context())
	r.KeepIntervals()
	r.Add(Queue, ms)
	r.Enter(Grant)
	r.Forwarded(1)
	r.Answered(Report{1<<stageBits | uint64(Grant)})
	if r != nil || New(nil) != nil || r.Report() != nil {
		t.Error("there is a record")
	}
	wantSpent(t, r.Finish(), nil)
}

func TestABatchReadsTheClockOnce(t *testing.T) {
	c := &manual{}
	var now Stamp
	for range 100 {
		New(c.read).EnterAt(Grant, &now)
	}
	if c.readings != 1 {
		t.Errorf("%d readings", c.readings)
	}
	c.now = ms
	late := New(c.read)
	late.Enter(Queue)
	late.LeaveAt(&now)
	wantSpent(t, late.Finish(), nil)
}

func TestAnotherNodesStagesLieInsideTheForward(t *testing.T) {
	here, there := &manual{}, &manual{now: time.Hour}
	sender, leader := New(here.read), New(there.read)
	sender.KeepIntervals()
	sender.Forwarded(7)
	leader.Enter(Read)
	there.now += 2 * ms
	leader.Enter(Replication)
	there.now += 6 * ms
	here.now += 10 * ms
	sender.Answered(leader.Report())

	s := sender.Finish()
	wantSpent(t, s, map[Stage]time.Duration{Read: 2 * ms, Replication: 6 * ms, Forward: 2 * ms})
	want := []Interval{{Forward, 0, 10 * ms, 7}, {Read, ms, 3 * ms, 7}, {Replication, 3 * ms, 9 * ms, 7}}
	if !slices.Equal(s.Intervals, want) || s.Node != 7 {
		t.Errorf("node %d, intervals %v, want %v", s.Node, s.Intervals, want)
	}
}

func TestReportsOfOtherReleases(t *testing.T) {
	for name, tc := range map[string]struct {
		report Report
		want   map[Stage]time.Duration
	}{
		"none":          {nil, map[Stage]time.Duration{Forward: 10 * ms}},
		"unknown stage": {Report{1000<<stageBits | 15, 1000<<stageBits | uint64(Grant)}, map[Stage]time.Duration{Grant: ms, Forward: 9 * ms}},
		"too long":      {slices.Repeat(Report{math.MaxUint64&^15 | uint64(Apply)}, 1000), map[Stage]time.Duration{Apply: 10 * ms}},
	} {
		t.Run(name, func(t *testing.T) {
			c := &manual{}
			r := New(c.read)
			r.Forwarded(7)
			c.now += 10 * ms
			r.Answered(tc.report)
			wantSpent(t, r.Finish(), tc.want)
		})
	}
}

func TestRetriesKeepBoundedIntervals(t *testing.T) {
	c := &manual{}
	r := New(c.read)
	r.KeepIntervals()
	for i := range 1000 {
		r.Enter(All[i%2])
		c.now += ms
	}
	s := r.Finish()
	wantSpent(t, s, map[Stage]time.Duration{Queue: 500 * ms, Grant: 500 * ms})
	if len(s.Intervals) != maxIntervals {
		t.Errorf("%d intervals", len(s.Intervals))
	}
}

// BenchmarkPut does what a put on the leader's node does, alone in each of its batches.
func BenchmarkPut(b *testing.B) {
	start := time.Now()
	clock := func() time.Duration { return time.Since(start) }
	b.ReportAllocs()
	for b.Loop() {
		ctx, _ := With(context.Background(), clock)
		r := From(ctx)
		for _, s := range [...]Stage{Queue, Queue, Grant, Replication, Apply, none, none} {
			r.Enter(s)
		}
	}
}
