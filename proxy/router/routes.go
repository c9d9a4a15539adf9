package router

import (
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// minBackoff and maxBackoff bound the wait before a try that cannot be helped by a newer directory.
const (
	minBackoff = time.Millisecond
	maxBackoff = 100 * time.Millisecond
)

// Directory returns the newest picture of the ranges, nil before the first cut.
func (r *Router) Directory() *Directory { return r.dir.Load() }

// Cut takes a cut of the node's subscription; the calls come in order. It wakes the tasks that wait for another
// directory. An error means that S sent a directory that does not tile: it is not taken.
func (r *Router) Cut(cut *placementpb.Cut) error {
	d, err := r.dir.Load().Apply(cut)
	if err != nil {
		return fmt.Errorf("router: cut at revision %d: %w", cut.Revision, err)
	}
	if r.dir.Swap(d) != d {
		r.mu.Lock()
		waiting := valuesOf[*task](&r.mu.onDirectory)
		r.mu.Unlock()
		wakeAll(waiting)
	}
	return nil
}

// backOff waits until the directory is another than seen, or for the backoff of the attempt.
func (r *Router) backOff(t *task, seen *Directory, attempt int) error {
	if err := t.err(); err != nil || r.dir.Load() != seen {
		return err
	}
	r.mu.Lock()
	place := r.mu.onDirectory.PushBack(t)
	r.mu.Unlock()
	over, stop := r.alarm(t, backoff(attempt))
	err := t.wait(func() bool { return over.Load() || r.dir.Load() != seen })
	stop()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.onDirectory.Remove(place)
	return err
}

// backoff returns the pause after an attempt. The first attempt is 1.
func backoff(attempt int) time.Duration { return expbackoff.Doubled(attempt-1, minBackoff, maxBackoff) }
