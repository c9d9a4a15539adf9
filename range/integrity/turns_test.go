package integrity

import (
	"context"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hawser-kv/hawser/background"
)

// Each task holds its turn for ten seconds. The second gives up while it waits, and the third
// while it has the turn.
func TestTurnsPassOverTasksThatStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var (
			q     turns
			tasks sync.WaitGroup
		)
		start, began := time.Now(), map[int]time.Duration{}
		for i, patience := range []time.Duration{time.Hour, 5 * time.Second, 12 * time.Second, time.Hour} {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			tasks.Go(func() {
				background.Run(ctx, func(task *background.Task) {
					release, err := q.take(task)
					if err == nil {
						defer release()
						began[i] = time.Since(start) / time.Second
						task.Sleep(10 * time.Second)
					}
				})
			})
			synctest.Wait()
		}
		tasks.Wait()
		if want := map[int]time.Duration{0: 0, 2: 10, 3: 12}; !maps.Equal(began, want) || len(q.queue) > 0 {
			t.Errorf("turns began at %d s, want %d s; %d are left", began, want, len(q.queue))
		}
	})
}
