package background_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

func TestPacedPausesRetriesAndWaits(t *testing.T) {
	withGroup(t, func(t *testing.T, g *background.Group) {
		busy, broken := errors.New("busy"), errors.New("broken")
		steps := []struct {
			more bool
			err  error
		}{{true, nil}, {false, busy}, {false, busy}, {false, nil}, {false, busy}, {false, broken}}
		var wake background.Signal
		g.After(time.Second, wake.Notify)
		g.After(10*time.Second, wake.Notify)
		began, warnings := g.Now(), 0
		var at []int64
		g.Go(func(task *background.Task) {
			err := background.Paced{
				Wake: &wake,
				Step: func() (bool, error) {
					step := steps[len(at)]
					at = append(at, task.Now().Sub(began).Milliseconds())
					task.Sleep(10 * time.Millisecond)
					return step.more, step.err
				},
				Pause:     func(took time.Duration) time.Duration { return 2 * took },
				Transient: func(err error) bool { return err == busy },
				Retrying:  func(error) { warnings++ },
			}.Run(task)
			if err != broken {
				t.Errorf("ended with %v", err)
			}
		})
		g.Wait()
		if want := []int64{1000, 1030, 1140, 1250, 10_000, 10_110}; !slices.Equal(at, want) || warnings != 2 {
			t.Errorf("steps at %d ms with %d warnings, want %d with 2", at, warnings, want)
		}
	})
}
