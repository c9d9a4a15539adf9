package main

import "testing"

func TestHeadroomFollowsTheLoad(t *testing.T) {
	for _, c := range []struct{ liveMiB, mibPerSecond, percent uint64 }{{0, 0, 40}, {32, 1, 30}, {32, 16, 50}, {32, 500, 100}, {300, 1, 100}} {
		if got := gcPercent(c.liveMiB<<20, c.mibPerSecond<<20); got != c.percent {
			t.Errorf("%+v: %d", c, got)
		}
	}
}
