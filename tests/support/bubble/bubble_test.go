package bubble

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Under the race detector, this crashes in a plain bubble.
func TestTimersFireOnManyGoroutinesAtOnce(t *testing.T) {
	const goroutines, timers = 8, 20_000
	threads := runtime.GOMAXPROCS(0)
	var fired atomic.Int64
	Test(t, func(*testing.T) {
		var all sync.WaitGroup
		for range goroutines {
			all.Go(func() {
				for range timers {
					<-time.NewTimer(0).C
					fired.Add(1)
				}
			})
		}
		all.Wait()
	})
	if got := fired.Load(); got != goroutines*timers {
		t.Errorf("%d timers fired", got)
	}
	if got := runtime.GOMAXPROCS(0); got != threads {
		t.Errorf("GOMAXPROCS is %d, and was %d", got, threads)
	}
}
