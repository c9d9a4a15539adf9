package grpcsource

import (
	"cmp"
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
// a slow one. roundTrip is a first estimate, which a faster round lowers. A round of the smallest size
// replaces it, because the delay that remains then is not caused by these calls.
func inRounds(n int, roundTrip time.Duration, f func(i int) error) error {
	for next, window := 0, initialWindow; next < n; {
		window = min(window, n-next)
		errs, began := make([]error, window), time.Now()
		var calls sync.WaitGroup
		for i := range window {
			calls.Go(func() { errs[i] = f(next + i) })
		}
		calls.Wait()
		if err := cmp.Or(errs...); err != nil {
			return err
		}
		took := time.Since(began)
		if took < roundTrip || window == minWindow {
			roundTrip = took
		}
		next += window
		queued := max(took-roundTrip, queueTarget/maxWindowGrowth)
		window = min(max(int(time.Duration(window)*queueTarget/queued), minWindow), maxWindow)
	}
	return nil
}
