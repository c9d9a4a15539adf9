package compactor

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

const (
	heavy = 100 << 20
	light = idleBytes / windowLooks / 2
)

func TestIdlenessFollowsTheLoad(t *testing.T) {
	type phase struct {
		looks int
		bytes uint64
	}
	for name, c := range map[string]struct {
		phases          []phase
		releases, wakes int
	}{
		"no load":               {[]phase{{1000, 0}}, 0, 0},
		"steady load":           {[]phase{{1000, 3 * light}}, 0, 0},
		"short pause":           {[]phase{{5, heavy}, {windowLooks - 1, 0}, {5, heavy}}, 0, 0},
		"light after heavy":     {[]phase{{5, heavy}, {1000, light}}, 1, 0},
		"light for a long time": {[]phase{{5, heavy}, {windowLooks + againWorkBytes/light, light}}, 2, 0},
		"near the threshold":    {append([]phase{{5, heavy}}, slices.Repeat([]phase{{20, light}, {20, 3 * light}}, 10)...), 1, 0},
		"load returns":          {[]phase{{5, heavy}, {20, 0}, {1, heavy}}, 1, 1},
		"moderate load returns": {[]phase{{5, heavy}, {20, 0}, {1, burstBytes + 1}}, 1, 1},
		"bursts":                {slices.Repeat([]phase{{5, heavy}, {15, 0}}, 3*pauseLooks/20), 3, 3},
	} {
		var p idleness
		changes := map[loadChange]int{}
		for _, phase := range c.phases {
			for range phase.looks {
				changes[p.look(phase.bytes)]++
			}
		}
		if changes[releaseDue] != c.releases || changes[becameBusy] != c.wakes {
			t.Errorf("%s: %d releases and %d wakes, want %d and %d", name, changes[releaseDue], changes[becameBusy], c.releases, c.wakes)
		}
	}
}

// calls records what Idle does. Its flushes never end.
type calls chan string

func (c calls) SetIdle(idle bool) { c <- fmt.Sprint("idle ", idle) }
func (c calls) SetLoad(uint64)    {}
func (c calls) Trim()             { c <- "trim" }

func (c calls) ReleaseMemTables(ctx context.Context) error {
	c <- "memtables"
	<-ctx.Done()
	return ctx.Err()
}

// bursts allocates after half a second, and again every minute.
type bursts struct {
	calls
	began time.Time
}

func (b bursts) Allocated() uint64 {
	return heavy * uint64((time.Since(b.began)+time.Minute-time.Second/2)/time.Minute)
}

func TestIdleReleasesAndWakesDespiteAStuckFlush(t *testing.T) {
	for _, lowDisk := range []bool{false, true} {
		bubble.Test(t, func(t *testing.T) {
			c, g := make(calls, 100), background.NewGroup(background.System{})
			Idle{
				Heap: bursts{c, time.Now()}, Engine: c, ReleaseVersions: func() { c <- "versions" }, LowDisk: func() bool { return lowDisk },
			}.Start(g)
			<-time.After(time.Minute + 2*lookInterval) // on the test's own clock
			var got []string
			for len(c) > 0 {
				got = append(got, <-c)
			}
			g.Stop()
			g.Wait()
			want := []string{"memtables", "versions", "idle true", "idle true", "trim", "idle false", "idle false"}
			if lowDisk {
				want = want[1:]
			}
			if !slices.Equal(got, want) {
				t.Errorf("low disk %v: %q, want %q", lowDisk, got, want)
			}
		})
	}
}
