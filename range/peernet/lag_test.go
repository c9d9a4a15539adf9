package peernet

import (
	"testing"
	"time"
)

func TestOnlyStarvedNodesOfLargeClustersTickSlowly(t *testing.T) {
	const tick = 100 * time.Millisecond
	for _, tc := range []struct {
		peers      int
		late, want time.Duration
	}{{4, time.Second, 0}, {99, 2 * time.Millisecond, 0}, {29, tick / 2, 3 * tick}, {99, time.Hour, 10 * tick}} {
		var l lag
		if l.observe(tc.late, tick, tc.peers); l.extra() != tc.want {
			t.Errorf("%+v: got %v", tc, l.extra())
		}
		for range 150 {
			l.observe(0, tick, tc.peers)
		}
		if l.extra() != 0 {
			t.Errorf("%+v: %v are left after timely ticks", tc, l.extra())
		}
	}
}
