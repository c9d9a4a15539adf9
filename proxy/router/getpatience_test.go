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

func TestOnlyAFewSlowGetsFallBackAtATime(t *testing.T) {
	var p getPatience
	var timers []func()
	after := func(_ time.Duration, f func()) func() { timers = append(timers, f); return func() {} }
	const gets = 100
	fallen := 0
	for range gets {
		p.expire(after, 2*nudgeAfter, slowGet{unsettled: func() bool { return true }, unavailable: func() bool { return false }, fallBack: func() { fallen++ }})
	}
	for _, want := range []int{maxImpatient, 2 * maxImpatient, gets} {
		if fallen != want {
			t.Fatalf("%d gets have fallen back, want %d", fallen, want)
		}
		due := timers
		timers = nil
		for _, f := range due {
			f()
		}
	}
}
