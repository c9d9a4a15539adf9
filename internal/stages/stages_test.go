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
	for _, stage := range Stages {
		if got := s.Spent(stage); got != want[stage] {
			t.Errorf("%s took %v, want %v", stage, got, want[stage])
		}
	}
}

func TestAnUnfinishedRequestShowsWhereItIsStuck(t *testing.T) {
	c := &manual{now: 9 * ms}
	ctx, r := WithStopwatch(t.Context(), c.read)
	StopwatchFrom(context.WithoutCancel(ctx)).Add(StageQueue, 5*ms)
	r.Enter(StageQueue)
	c.now += ms
	r.Enter(StageReplication)
	c.now += 700 * ms
	wantSpent(t, r.Finish(), map[Stage]time.Duration{StageQueue: 6 * ms, StageReplication: 700 * ms})
}

func TestNoRecordDoesNothing(t *testing.T) {
	r := StopwatchFrom(t.Context())
	r.KeepIntervals()
	r.Add(StageQueue, ms)
	r.Enter(StageGrant)
	r.Forwarded(1)
	r.Answered(Report{1<<stageBits | uint64(StageGrant)})
	if r != nil || NewStopwatch(nil) != nil || r.Report() != nil {
		t.Error("there is a record")
	}
	wantSpent(t, r.Finish(), nil)
}

func TestABatchReadsTheClockOnce(t *testing.T) {
	c := &manual{}
	var now Stamp
	for range 100 {
		NewStopwatch(c.read).EnterAt(StageGrant, &now)
	}
	if c.readings != 1 {
		t.Errorf("%d readings", c.readings)
	}
	c.now = ms
	late := NewStopwatch(c.read)
	late.Enter(StageQueue)
	late.LeaveAt(&now)
	wantSpent(t, late.Finish(), nil)
}

func TestAnotherNodesStagesLieInsideTheForward(t *testing.T) {
	here, there := &manual{}, &manual{now: time.Hour}
	sender, leader := NewStopwatch(here.read), NewStopwatch(there.read)
	sender.KeepIntervals()
	sender.Forwarded(7)
	leader.Enter(StageRead)
	there.now += 2 * ms
	leader.Enter(StageReplication)
	there.now += 6 * ms
	here.now += 10 * ms
	sender.Answered(leader.Report())

	s := sender.Finish()
	wantSpent(t, s, map[Stage]time.Duration{StageRead: 2 * ms, StageReplication: 6 * ms, StageForward: 2 * ms})
	want := []Interval{{StageForward, 0, 10 * ms, 7}, {StageRead, ms, 3 * ms, 7}, {StageReplication, 3 * ms, 9 * ms, 7}}
	if !slices.Equal(s.Intervals, want) || s.Node != 7 {
		t.Errorf("node %d, intervals %v, want %v", s.Node, s.Intervals, want)
	}
}

func TestReportsOfOtherReleases(t *testing.T) {
	for name, tc := range map[string]struct {
		report Report
		want   map[Stage]time.Duration
	}{
		"none":          {nil, map[Stage]time.Duration{StageForward: 10 * ms}},
		"unknown stage": {Report{1000<<stageBits | 15, 1000<<stageBits | uint64(StageGrant)}, map[Stage]time.Duration{StageGrant: ms, StageForward: 9 * ms}},
		"too long":      {slices.Repeat(Report{math.MaxUint64&^15 | uint64(StageApply)}, 1000), map[Stage]time.Duration{StageApply: 10 * ms}},
	} {
		t.Run(name, func(t *testing.T) {
			c := &manual{}
			r := NewStopwatch(c.read)
			r.Forwarded(7)
			c.now += 10 * ms
			r.Answered(tc.report)
			wantSpent(t, r.Finish(), tc.want)
		})
	}
}

func TestRetriesKeepBoundedIntervals(t *testing.T) {
	c := &manual{}
	r := NewStopwatch(c.read)
	r.KeepIntervals()
	for i := range 1000 {
		r.Enter(Stages[i%2])
		c.now += ms
	}
	s := r.Finish()
	wantSpent(t, s, map[Stage]time.Duration{StageQueue: 500 * ms, StageGrant: 500 * ms})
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
		ctx, _ := WithStopwatch(context.Background(), clock)
		r := StopwatchFrom(ctx)
		for _, s := range [...]Stage{StageQueue, StageQueue, StageGrant, StageReplication, StageApply, none, none} {
			r.Enter(s)
		}
	}
}
