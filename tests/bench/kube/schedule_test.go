package kube

import (
	"context"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

func TestAStallDelaysEveryCallBehindIt(t *testing.T) {
	for _, c := range []struct {
		maxBacklog   time.Duration
		late, unsent int
	}{{time.Minute, 200, 0}, {time.Second, 2, 998}} {
		bubble.Test(t, func(t *testing.T) {
			late := 0
			unsent := schedule(t.Context(), 100, 10*time.Second, c.maxBacklog, 1, func() func(int, time.Time) {
				return func(i int, due time.Time) {
					if i == 0 {
						<-time.After(3 * time.Second)
					}
					if time.Since(due) > time.Second {
						late++
					}
				}
			})
			if late != c.late || unsent != c.unsent {
				t.Errorf("%+v: %d calls were late and %d unsent", c, late, unsent)
			}
		})
	}
}

func TestAStepOfTwoPeriodsHasTwoCalls(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		calls := 0
		if every(ctx, 30*time.Second, func() { calls++ }); calls != 2 {
			t.Errorf("got %d calls", calls)
		}
	})
}
