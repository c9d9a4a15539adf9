package transport

import (
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

func TestMovesYieldToRepairsWhichKeepTheirRate(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const read = 100 * time.Millisecond
		start := time.Now()
		p := &pace{perSecond: 1000, budget: workbudget.New(func() time.Duration { return time.Since(start) }, new(monitor.Monitor), 2)}
		for i, c := range []struct {
			repair bool
			want   time.Duration
		}{{false, 0}, {false, read}, {true, read}, {false, 3 * read}} {
			began, u := time.Now(), Urgency{Repair: c.repair}
			if err := p.waitUnless(t.Context(), 100, p.rest(read, u), u); err != nil || time.Since(began) != c.want {
				t.Errorf("chunk %d waited for %v, want %v: %v", i, time.Since(began), c.want, err)
			}
		}
	})
}

func TestOnlyAnUrgentSnapshotNeverRests(t *testing.T) {
	const read = time.Millisecond
	begun := make(chan struct{})
	close(begun)
	for name, c := range map[string]struct {
		urgency Urgency
		want    time.Duration
	}{"a repair": {Urgency{Repair: true}, 2 * read}, "an urgent repair": {Urgency{Repair: true, Begun: begun}, 0}} {
		p := &pace{budget: workbudget.New(func() time.Duration { return time.Hour }, new(monitor.Monitor), 0.5)}
		if got := p.rest(read, c.urgency); got != c.want {
			t.Errorf("%s rests for %v, want %v", name, got, c.want)
		}
	}
}
