package grpcsource

import (
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

func TestWindowFollowsTheSource(t *testing.T) {
	const calls = 10_000
	for name, c := range map[string]struct{ roundTrip, rise, jitter, service, total time.Duration }{
		"distant":       {roundTrip: 300 * time.Millisecond, service: 20 * time.Microsecond, total: 7 * time.Second},
		"rerouted":      {roundTrip: 50 * time.Millisecond, rise: 250 * time.Millisecond, service: time.Microsecond, total: 10 * time.Second},
		"jittery":       {roundTrip: 50 * time.Millisecond, jitter: 250 * time.Millisecond, service: time.Microsecond, total: 30 * time.Second},
		"very slow":     {roundTrip: time.Millisecond, service: 20 * time.Millisecond, total: 202 * time.Second},
		"overestimated": {roundTrip: 401 * time.Millisecond, rise: -400 * time.Millisecond, service: 5 * time.Millisecond, total: 51 * time.Second},
		"slow":          {roundTrip: time.Millisecond, service: 5 * time.Millisecond, total: 51 * time.Second},
	} {
		bubble.Test(t, func(t *testing.T) {
			cpu, served, began := make(chan struct{}, 1), make([]time.Duration, calls), time.Now()
			err := inRounds(calls, c.roundTrip, func(i int) error {
				// Calls share a connection, so those that leave together are delayed alike.
				jitter := rand.New(rand.NewPCG(1, uint64(time.Since(began)))).Float64()
				<-time.After(c.roundTrip + c.rise + time.Duration(jitter*float64(c.jitter)))
				arrived := time.Now()
				cpu <- struct{}{}
				<-time.After(c.service)
				<-cpu
				served[i] = time.Since(arrived)
				return nil
			})
			if took, longest := time.Since(began), slices.Max(served[initialWindow:]); err != nil || took > c.total || longest > max(queueTarget, minWindow*c.service)+c.service {
				t.Errorf("%s: %v after %v, and a call spent %v at the source", name, err, took, longest)
			}
			if i := slices.Index(served, 0); i >= 0 {
				t.Errorf("%s: call %d was not made", name, i)
			}
		})
	}
}

func TestAFailedCallEndsTheRounds(t *testing.T) {
	var calls atomic.Int64
	failure := errors.New("unavailable")
	err := inRounds(1000, 0, func(i int) error {
		if calls.Add(1); i == 3 {
			return failure
		}
		return nil
	})
	if err != failure || calls.Load() != initialWindow {
		t.Errorf("%v after %d calls", err, calls.Load())
	}
}
