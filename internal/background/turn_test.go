package background

import (
	"context"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// Each task holds its turn for ten seconds. The second gives up while it waits, and the third
// while it has the turn.
func TestTurnsPassOverTasksThatStop(t *testing.T) {
	checkTurns(t, (*Lock).Take)
	checkTurns(t, func(l *Lock, task *Task) (func(), error) { return l.TakeContext(task.Context()) })
}

func TestAWaiterThatTimesOutLeavesTheQueue(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		Run(t.Context(), func(task *Task) {
			var l Lock
			release, err := l.TakeWithin(task, 0)
			if err != nil {
				t.Errorf("a free lock: %v", err)
			}
			start := time.Now()
			if _, err := l.TakeWithin(task, time.Second); err == nil || time.Since(start) != time.Second {
				t.Errorf("a held lock: %v after %v", err, time.Since(start))
			}
			release()
			if l.queue.Len() > 0 {
				t.Errorf("%d callers are left", l.queue.Len())
			}
		})
	})
}

func checkTurns(t *testing.T, take func(*Lock, *Task) (release func(), _ error)) {
	bubble.Test(t, func(t *testing.T) {
		var (
			q     Lock
			tasks sync.WaitGroup
		)
		start, began := time.Now(), map[int]time.Duration{}
		for i, patience := range []time.Duration{time.Hour, 5 * time.Second, 12 * time.Second, time.Hour} {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			tasks.Go(func() {
				Run(ctx, func(task *Task) {
					release, err := take(&q, task)
					if err == nil {
						defer release()
						defer release() // must not end the next turn
						began[i] = time.Since(start) / time.Second
						task.Sleep(10 * time.Second)
					}
				})
			})
			synctest.Wait()
		}
		tasks.Wait()
		if want := map[int]time.Duration{0: 0, 2: 10, 3: 12}; !maps.Equal(began, want) || q.queue.Len() > 0 {
			t.Errorf("turns began at %d s, want %d s; %d are left", began, want, q.queue.Len())
		}
	})
}
