package harness

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"
)

func TestPercentilesAndMedians(t *testing.T) {
	l := Sorted([]time.Duration{4, 1, 3, 2})
	if l.Percentile(0.5) != 3 || l.Percentile(1) != 4 || Latencies(nil).Percentile(0.5) != 0 {
		t.Errorf("percentiles of %v", l)
	}
	if got := Median(l, func(d time.Duration) float64 { return float64(d) }); got != 2.5 {
		t.Errorf("median %v, want 2.5", got)
	}
}

func TestEachCallsEveryIndexAndEndsWithTheFirstError(t *testing.T) {
	var sum atomic.Int64
	err := Each(t.Context(), 4, 100, func(_ context.Context, _, i int) error { sum.Add(int64(i)); return nil })
	if err != nil || sum.Load() != 99*100/2 {
		t.Errorf("sum %d, error %v", sum.Load(), err)
	}
	broken := errors.New("broken")
	err = Each(t.Context(), 4, 100, func(ctx context.Context, _, i int) error {
		if i == 0 {
			return broken
		}
		return Pause(ctx, time.Minute)
	})
	if !errors.Is(err, broken) {
		t.Errorf("got %v", err)
	}
}
