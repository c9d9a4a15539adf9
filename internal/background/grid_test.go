package background_test

import (
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

func TestPeriodicTasksShareTheirWakeUps(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		start, interval time.Duration
		want            []time.Duration
	}{
		{0, 100 * ms, []time.Duration{100 * ms, 200 * ms}},
		{1 * ms, 100 * ms, []time.Duration{200 * ms, 300 * ms}},
		{170 * ms, time.Second, []time.Duration{1200 * ms, 2200 * ms}},
		{3 * ms, 10 * ms, []time.Duration{13 * ms, 23 * ms}},
	} {
		withGroup(t, func(t *testing.T, g *background.Group) {
			began := g.Now()
			var at []time.Duration
			g.Go(func(starter *background.Task) {
				starter.Sleep(c.start)
				g.Every(c.interval, func(task *background.Task) {
					if at = append(at, task.Now().Sub(began)); len(at) == len(c.want) {
						g.Stop()
					}
				})
			})
			g.Wait()
			if !slices.Equal(at, c.want) {
				t.Errorf("every %v from %v: called at %v, want %v", c.interval, c.start, at, c.want)
			}
		})
	}
}
