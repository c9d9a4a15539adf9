package kube

import (
	"context"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// schedule makes calls at a rate for a duration, and waits for them. The load is open-loop: the
// time at which a call is due does not depend on earlier calls. If all workers are busy, calls
// queue up. Once one has waited for maxBacklog, the rest are dropped, and their number is returned.
func schedule(ctx context.Context, rate int, d, maxBacklog time.Duration, workers int, newWorker func() func(i int, due time.Time)) (unsent int) {
	begin, total := time.Now(), max(1, int(float64(rate)*d.Seconds()))
	due := func(i int) time.Time { return begin.Add(time.Duration(i) * time.Second / time.Duration(rate)) }
	calls := make(chan int)
	var all sync.WaitGroup
	defer all.Wait()
	defer close(calls)
	for range workers {
		do := newWorker()
		all.Go(func() {
			for i := range calls {
				do(i, due(i))
			}
		})
	}
	for i := range total {
		if wait := time.Until(due(i)); -wait > maxBacklog || harness.Pause(ctx, wait) != nil {
			return total - i
		}
		calls <- i
	}
	return 0
}

// every calls do now and then once per period, until ctx ends. A call that is due at ctx's deadline
// is left out, so that a step of n periods has n calls.
func every(ctx context.Context, period time.Duration, do func()) {
	deadline, bounded := ctx.Deadline()
	for next := time.Now(); (!bounded || next.Before(deadline)) && harness.Pause(ctx, time.Until(next)) == nil; next = next.Add(period) {
		do()
	}
}
