package background_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// withGroup runs a test on the system runtime and a fake clock.
func withGroup(t *testing.T, test func(*testing.T, *background.Group)) {
	bubble.Test(t, func(t *testing.T) {
		g := background.NewGroup(background.System{})
		defer g.Wait()
		defer g.Stop()
		test(t, g)
	})
}

func TestEveryKeepsItsRateAndCollapsesMissedCalls(t *testing.T) {
	withGroup(t, func(t *testing.T, g *background.Group) {
		began := g.Now()
		var at []time.Duration
		g.Every(10*time.Second, func(task *background.Task) {
			at = append(at, task.Now().Sub(began)/time.Second)
			switch len(at) {
			case 1:
				task.Sleep(3 * time.Second)
			case 2:
				task.Sleep(35 * time.Second)
			case 5:
				g.Stop()
			}
		})
		g.Wait()
		if want := []time.Duration{10, 20, 55, 60, 70}; !slices.Equal(at, want) {
			t.Errorf("called at %d s, want %d s", at, want)
		}
	})
}

func TestSignalLastsUntilTheNextWait(t *testing.T) {
	withGroup(t, func(t *testing.T, g *background.Group) {
		var signal background.Signal
		began := g.Now()
		var at []time.Duration
		g.After(time.Second, signal.Notify)
		g.After(2*time.Second, signal.Notify)
		g.After(20*time.Second, signal.Notify)
		g.Go(func(task *background.Task) {
			task.Sleep(5 * time.Second)
			for _, timeout := range []time.Duration{time.Second, 10 * time.Second, background.Forever} {
				task.Wait(&signal, timeout)
				at = append(at, task.Now().Sub(began)/time.Second)
			}
		})
		g.Wait()
		if want := []time.Duration{5, 15, 20}; !slices.Equal(at, want) {
			t.Errorf("woken at %d s, want %d s", at, want)
		}
	})
}

func TestAwait(t *testing.T) {
	for _, c := range []struct {
		name         string
		answer, stop time.Duration
		value        int
		err          error
	}{
		{"answered", time.Second, time.Hour, 7, nil},
		{"timed out", time.Minute, time.Hour, 0, context.DeadlineExceeded},
		{"stopped", time.Minute, time.Second, 0, context.Canceled},
	} {
		t.Run(c.name, func(t *testing.T) {
			withGroup(t, func(t *testing.T, g *background.Group) {
				g.After(c.stop, g.Stop)
				g.Go(func(task *background.Task) {
					cancelled := false
					value, err := background.Await(task, 10*time.Second, func(done func(int, error)) func() {
						g.After(c.answer, func() { done(7, nil); done(8, nil) })
						return func() { cancelled = true }
					})
					if value != c.value || !errors.Is(err, c.err) || cancelled != (c.err != nil) {
						t.Errorf("got %d, %v, cancelled %v; want %d, %v", value, err, cancelled, c.value, c.err)
					}
					// A late answer must not cut the next wait short.
					began := task.Now()
					if task.Sleep(2*time.Minute) && task.Now().Sub(began) != 2*time.Minute {
						t.Errorf("slept for %v", task.Now().Sub(began))
					}
				})
				g.Wait()
			})
		})
	}
}

func TestStopEndsAllWork(t *testing.T) {
	withGroup(t, func(t *testing.T, g *background.Group) {
		g.After(time.Second, func() { t.Error("a timer fired after the stop") })
		g.Go(func(task *background.Task) {
			if task.Wait(new(background.Signal), background.Forever) || task.Sleep(time.Hour) || task.Context().Err() == nil {
				t.Error("the task goes on after the stop")
			}
		})
		synctest.Wait()
		g.Stop()
		g.Exec(func() { t.Error("a task started after the stop") })
		g.Wait()
		<-time.After(time.Minute)
	})
}
