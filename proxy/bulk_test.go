package proxy

import (
	"sync/atomic"
	"testing"
	"time"
)

type fakeClients struct {
	atomic.Int32
	yields time.Duration
}

func (c *fakeClients) Active() bool { return c.Load() > 0 }

func (c *fakeClients) Yield(worked time.Duration) time.Duration { return c.yields * worked }

func TestBulkWorkYieldsToWaitingClients(t *testing.T) {
	var slept time.Duration
	now := time.Unix(0, 0)
	p := newBulkPacerOn(&fakeClients{yields: 3}, func() time.Time { return now }, func(d time.Duration) { now, slept = now.Add(d), slept+d })
	for range 10_000 {
		now = now.Add(100 * time.Microsecond)
		p.pause()
	}
	if slept != 3*time.Second {
		t.Errorf("paused for %v in a second of work", slept)
	}
}

func TestBulkWorkGivesWayForAtMostHalfOfTheTime(t *testing.T) {
	var inFlight fakeClients
	var slept time.Duration
	now := time.Unix(0, 0)
	p := newBulkPacerOn(&inFlight, func() time.Time { return now }, func(time.Duration) { // Sleeps last longer than they should.
		now, slept = now.Add(time.Millisecond), slept+time.Millisecond
	})
	workFor := func(total time.Duration) time.Duration {
		const step = 100 * time.Microsecond
		slept = 0
		for range total / step {
			now = now.Add(step)
			p.pause()
		}
		return slept
	}
	if got := workFor(time.Second); got != 0 {
		t.Errorf("paused for %v on an idle server", got)
	}
	inFlight.Store(1)
	if got := workFor(time.Second); got < time.Second || got > time.Second+maxBulkCredit+time.Millisecond {
		t.Errorf("paused for %v in a second of work on a busy server", got)
	}
	inFlight.Store(0)
	workFor(time.Second)
	inFlight.Store(1)
	tick := p.sleep
	p.sleep = func(d time.Duration) { tick(d); inFlight.Store(0) }
	if got := workFor(time.Second); got != time.Millisecond {
		t.Errorf("paused for %v for one request", got)
	}
}
