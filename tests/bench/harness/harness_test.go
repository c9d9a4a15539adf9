package harness

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

func TestPercentilesAndMedians(t *testing.T) {
	l := Sorted([]time.Duration{4, 1, 3, 2})
	if l.Percentile(0.5) != 3 || l.Percentile(1) != 4 || Latencies(nil).Percentile(0.5) != 0 {
		t.Errorf("percentiles of %v", l)
	}
	if got := Median([]float64{4, 1, 3, 2}); got != 2.5 {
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

func TestLoadsEndOnTimeOrWithTheFirstError(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		unused := Pool{nil}
		m, err := Saturate(t.Context(), unused, 4, 10*time.Second, func(ctx context.Context, _ *grpc.ClientConn) error { return Pause(ctx, 4*time.Second) })
		if err != nil || m.Operations != 4*3 || m.Rate() != 1 { // Each client begins at 0, 4 and 8 s.
			t.Errorf("%+v, %v", m, err)
		}
		m, err = Pace(t.Context(), 10, 950*time.Millisecond, func(ctx context.Context, _ int) error { return Pause(ctx, time.Minute) })
		if err != nil || m.Operations != 10 {
			t.Errorf("%+v, %v", m, err)
		}
		broken := errors.New("broken")
		if _, err := Saturate(t.Context(), unused, 4, time.Hour, func(context.Context, *grpc.ClientConn) error { return broken }); !errors.Is(err, broken) {
			t.Errorf("got %v", err)
		}
		if _, err := Pace(t.Context(), 10, time.Hour, func(context.Context, int) error { return broken }); !errors.Is(err, broken) {
			t.Errorf("got %v", err)
		}
	})
}

func TestSplitsLieBetweenNamespaces(t *testing.T) {
	if key := string(Key(2042)); key != "/registry/pods/ns-0042/pod-000002042" || key < FirstKey || key >= EndKey {
		t.Errorf("key %s", key)
	}
	if got := fmt.Sprintf("%s", EvenSplits(2)); got != "[/registry/pods/ns-0500/]" {
		t.Errorf("splits %s", got)
	}
}
