package router

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// The bubble also fails the test if a goroutine outlives the stop.
func TestRunnersNeverQueueAndKeepFewGoroutines(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		stopped := make(chan struct{})
		defer close(stopped)
		p := &runners{next: make(chan func()), stopped: stopped}
		for range 2 {
			var started atomic.Int32
			release := make(chan struct{})
			for range 2 * maxIdleRunners {
				p.run(func() { started.Add(1); <-release })
			}
			if synctest.Wait(); started.Load() != 2*maxIdleRunners || p.idle.Load() != 0 {
				t.Errorf("%d functions run, and %d goroutines are idle", started.Load(), p.idle.Load())
			}
			close(release)
			if synctest.Wait(); p.idle.Load() != maxIdleRunners {
				t.Errorf("%d goroutines stay, want %d", p.idle.Load(), maxIdleRunners)
			}
		}
	})
}
