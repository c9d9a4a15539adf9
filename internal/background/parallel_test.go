package background_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// lateRuntime resumes a parked task only when all other tasks have returned or are waiting.
type lateRuntime struct{ background.System }

func (r lateRuntime) Go(f func(background.Thread)) background.Thread {
	return r.System.Go(func(thread background.Thread) { f(lateThread{thread}) })
}

type lateThread struct{ background.Thread }

func (l lateThread) Park(timeout time.Duration) bool {
	defer synctest.Wait()
	return l.Thread.Park(timeout)
}

// A stop cancels the calls of the tasks, so their results are incomplete even if all have returned.
func TestParallelReportsAStopAfterAllTasksReturned(t *testing.T) {
	for _, stop := range []bool{false, true} {
		bubble.Test(t, func(t *testing.T) {
			g := background.NewGroup(lateRuntime{})
			defer g.Wait()
			defer g.Stop()
			completed := make(chan bool)
			g.Go(func(task *background.Task) {
				completed <- task.Parallel(1, func(task *background.Task, _ int) {
					task.Sleep(time.Second)
					if stop {
						g.Stop()
					}
				})
			})
			if got := <-completed; got == stop {
				t.Errorf("stopped %v: Parallel reports %v", stop, got)
			}
		})
	}
}
