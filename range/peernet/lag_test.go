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
		n := &Network{cfg: Config{Meter: starved{wait: tc.late}}, tick: tick}
		if n.peerCount.Store(int64(tc.peers)); n.lag() != tc.want {
			t.Errorf("%+v: got %v", tc, n.lag())
		}
	}
}

type starved struct {
	meter
	wait time.Duration
}

func (s starved) LongestCPUWait() time.Duration { return s.wait }
