package router

import (
	"testing"
	"time"
)

func TestDelegatedGetsWaitLongerOnlyWhileMostAreSlow(t *testing.T) {
	const timeout = 7 * time.Second
	var p getPatience
	for _, c := range []struct {
		name      string
		latencies []time.Duration
		from, to  time.Duration
	}{
		{"fast answers", []time.Duration{time.Millisecond}, nudgeAfter, nudgeAfter},
		{"one stuck node of nine", append(make([]time.Duration, 8), time.Minute), nudgeAfter, nudgeAfter},
		{"a busy cluster", []time.Duration{500 * time.Millisecond}, 1900 * time.Millisecond, 2 * time.Second},
		{"an overloaded one", []time.Duration{time.Minute}, timeout / 2, timeout / 2},
		{"fast answers again", []time.Duration{time.Millisecond}, nudgeAfter, nudgeAfter},
	} {
		for i := range 200 {
			p.observe(c.latencies[i%len(c.latencies)], p.limit(timeout))
		}
		if got := p.limit(timeout); got < c.from || got > c.to {
			t.Errorf("%s: a limit of %v", c.name, got)
		}
	}
}
