package transport

import (
	"context"
	"sync"
	"sync/atomic"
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
		p := newPace(1000, workbudget.New(func() time.Duration { return time.Since(start) }, new(monitor.Monitor), 2), nil)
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

// On a busy machine, further streams get no further CPU.
func TestRepairsTogetherKeepToTheBudget(t *testing.T) {
	const read, cores = time.Millisecond, 2
	for _, streams := range []int64{2, 4, 16} {
		p := newPace(0, workbudget.New(func() time.Duration { return time.Hour }, new(monitor.Monitor), cores), nil)
		p.repairs.Store(streams)
		var rest time.Duration
		for range 2 * streams {
			rest = p.rest(read, Urgency{Repair: true})
		}
		if used := float64(streams) * float64(read) / float64(read+rest); used > 0.4*cores {
			t.Errorf("%d repairs use %.2f cores", streams, used)
		}
	}
}

func TestOnlyRepairsExceedTheDefaultRate(t *testing.T) {
	const mib = 1 << 20
	for name, c := range map[string]struct {
		rate              int64
		repair, congested bool
		chunks            int
	}{
		"a move":                  {chunks: 96},
		"a repair":                {repair: true, chunks: 768},
		"a repair on a full link": {repair: true, congested: true, chunks: 96},
		"the operator's rate":     {rate: 96 * mib, repair: true, chunks: 96},
		"a high one":              {rate: 1024 * mib, repair: true, chunks: 1024},
	} {
		bubble.Test(t, func(t *testing.T) {
			p, chunks := newPace(c.rate, nil, func() bool { return c.congested }), -1 // The first waits for nothing.
			for began := time.Now(); time.Since(began) < time.Second-time.Microsecond; chunks++ {
				if err := p.waitUnless(t.Context(), mib, 0, Urgency{Repair: c.repair}); err != nil {
					t.Fatal(err)
				}
			}
			if chunks != c.chunks {
				t.Errorf("%s: %d MiB in a second, want %d", name, chunks, c.chunks)
			}
		})
	}
}

func TestRepairsHaveTwoStreamsForEachReceiver(t *testing.T) {
	const receivers, ranges = 8, 3
	for name, c := range map[string]struct {
		rate    int64
		repair  bool
		streams int32
	}{
		"moves":                  {streams: 2},
		"repairs":                {repair: true, streams: 2 * receivers},
		"repairs at a high rate": {rate: 1 << 30, repair: true, streams: 2 * receivers},
		"repairs at a low rate":  {rate: 1 << 16, repair: true, streams: 2},
	} {
		bubble.Test(t, func(t *testing.T) {
			tr := &Transport{pace: newPace(c.rate, nil, nil), sending: make(chan struct{}, maxSnapshotSends)}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			var streams atomic.Int32
			var wg sync.WaitGroup
			for range receivers {
				p := &peer{sendingRepairs: make(chan struct{}, maxSnapshotSends)}
				for range ranges {
					wg.Go(func() {
						if _, err := tr.sendSlot(ctx, p, Urgency{Repair: c.repair}); err == nil {
							streams.Add(1)
						}
					})
				}
			}
			if wg.Wait(); streams.Load() != c.streams {
				t.Errorf("%s: %d streams, want %d", name, streams.Load(), c.streams)
			}
		})
	}
}
