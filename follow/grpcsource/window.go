package grpcsource

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

const (
	// The number of calls that are sent together.
	minWindow, initialWindow, maxWindow = 8, 64, 512
	maxWindowGrowth                     = 4
	// queueTarget is how long a round of calls should occupy the source, whose clients wait as long.
	queueTarget = 100 * time.Millisecond
)

// inRounds calls f with the numbers below n, a window at a time, until a call fails. The window follows
// the time that a round takes beyond one round trip, so it is wide for a distant source and narrow for
// a slow one. roundTrip is a first estimate, which any faster call lowers. The fastest call of a
// smallest round also raises it, because the link may have become slower.
func inRounds(n int, roundTrip time.Duration, f func(i int) error) error {
	for next, window := 0, initialWindow; next < n; {
		window = min(window, n-next)
		took, errs, began := make([]time.Duration, window), make([]error, window), time.Now()
		var calls sync.WaitGroup
		for i := range window {
			calls.Go(func() {
				errs[i] = f(next + i)
				took[i] = time.Since(began)
			})
		}
		calls.Wait()
		if err := cmp.Or(errs...); err != nil {
			return err
		}
		if fastest := slices.Min(took); fastest < roundTrip || window == minWindow {
			roundTrip = fastest
		}
		next += window
		queued := max(slices.Max(took)-roundTrip, queueTarget/maxWindowGrowth)
		window = min(max(int(time.Duration(window)*queueTarget/queued), minWindow), maxWindow)
	}
	return nil
}
