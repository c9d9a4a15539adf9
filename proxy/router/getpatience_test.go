package router

import (
	"testing"
	"time"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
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
	for range 2 {
		fallen := 0
		for range 100 {
			if p.mayFallBack(after) {
				fallen++
			}
		}
		if fallen != maxImpatient {
			t.Fatalf("%d gets have fallen back, want %d", fallen, maxImpatient)
		}
		for _, f := range timers {
			f()
		}
		timers = nil
	}
}

// slowReader is another node that serves every range, and answers nothing.
type slowReader struct{ alone }

func (slowReader) Reader(uint64) uint64 { return 2 }

func (slowReader) Delegate(_, _ uint64, _ *mvcc.Request, _ *rangepb.ReadPoint, _ func(*mvcc.Result, rangepb.WriteAnswer)) func() {
	return func() {}
}

func TestEverySlowGetFallsBackInTime(t *testing.T) {
	w := newWorld(t, 1)
	w.sendCut()
	w.router.cfg.Peers = slowReader{}
	var gets []*op
	for range 1000 {
		gets = append(gets, w.start(get("a", "")))
	}
	for _, o := range gets {
		if w.run(o); o.err != nil || w.now > w.router.cfg.RequestTimeout/2+nudgeAfter {
			t.Fatalf("%v after %v", o.err, w.now)
		}
	}
}
