package background

import "sync/atomic"

// Parallel calls f with 0 to n-1, each in a task of its own, and reports whether all have finished.
// It reports false as soon as the group stops: some may then still run, or have returned early.
func (t *Task) Parallel(n int, f func(t *Task, i int)) bool {
	err := AwaitErr(t, Forever, func(done func(error)) func() {
		var left atomic.Int64
		left.Store(int64(n) + 1)
		returned := func() {
			if left.Add(-1) == 0 {
				done(nil)
			}
		}
		defer returned()
		for i := range n {
			t.group.Go(func(t *Task) {
				defer returned()
				f(t, i)
			})
		}
		return nil
	})
	return err == nil && !t.Stopped()
}
