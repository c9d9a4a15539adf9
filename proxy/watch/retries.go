package watch

import (
	"slices"
	"time"
)

const (
	// retryTick is the first pause of a watcher whose history cannot be read. It doubles up to
	// maxRetryDoublings times.
	retryTick         = 50 * time.Millisecond
	maxRetryDoublings = 4
)

// retries keeps watchers whose history cannot be read from holding up others. A failed read does not
// say whose range is to blame. So its riders are first retried at once, each only with those of the
// same ranges. Those that fail again pause, and share one reader.
type retries struct {
	resting []resting
	ticks   int
	// running: a task of such watchers is in flight.
	running bool
}

type resting struct {
	w     *watcher
	until int
}

// cohort names the watchers that may share a read: the first and last range of those whose history
// has failed, and zero for all others.
type cohort struct{ first, last uint64 }

// cohortOf returns the cohort of a watcher.
func (c *catchUp) cohortOf(w *watcher) cohort {
	if w.failures == 0 {
		return cohort{}
	}
	first := c.view.tiles.holding(w.start)
	if first == nil {
		return cohort{}
	}
	last, _ := divide(c.view.tiles.tiles.Root(), func(t *tile) bool { return endsAfter(w.end, t.start) })
	return cohort{first.Item.id, last.Item.id}
}

// rest takes the watchers that must pause, and returns the others.
func (r *retries) rest(failed []*watcher) []*watcher {
	return slices.DeleteFunc(failed, func(w *watcher) bool {
		if w.failures < 2 {
			return false
		}
		// Pauses end at multiples of their length, so that watchers of the same ranges meet.
		pause := 1 << min(w.failures-2, maxRetryDoublings)
		w.ride = ride{}
		w.become(stateResting)
		r.resting = append(r.resting, resting{w, (r.ticks/pause + 1) * pause})
		return true
	})
}

// TickRetries passes one retryTick, and reports whether watchers still pause or are held back.
// The latter look again at the longest pause: a pending deletion also ends without HistoryGrew, when
// its range is merged away or leaves the node.
func (h *Hub) TickRetries() (more bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	defer h.catchUp.wakeReaders()
	r := &h.catchUp.retries
	longestPauseEnds := r.tick()
	if longestPauseEnds && h.census.heldBack > 0 {
		h.unparkAll()
	}
	r.endPauses()
	return len(r.resting) > 0 || h.census.heldBack > 0
}

// tick passes one retryTick, and reports whether a pause of the greatest length ends with it.
func (r *retries) tick() bool {
	r.ticks++
	return r.ticks%(1<<maxRetryDoublings) == 0
}

// endPauses settles the watchers that have paused long enough.
func (r *retries) endPauses() {
	r.resting = slices.DeleteFunc(r.resting, func(x resting) bool {
		if x.until <= r.ticks && !x.w.ended() {
			x.w.settle()
		}
		return x.until <= r.ticks
	})
}
