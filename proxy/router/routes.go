package router

import (
	"errors"
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// minBackoff and maxBackoff bound the wait before a try that cannot be helped by a newer directory.
const (
	minBackoff = time.Millisecond
	maxBackoff = 100 * time.Millisecond
)

// Directory returns the newest picture of the ranges, nil before the first cut.
func (r *Router) Directory() *Directory { return r.dir.Load() }

// Cut takes a cut of the node's subscription; the calls come in order. An error
// means that S sent a directory that does not tile: it is not taken.
func (r *Router) Cut(cut *placementpb.Cut) (err error) {
	r.publish(func(old *Directory) *Directory {
		var d *Directory
		if d, err = r.mu.byCuts.Apply(cut); err != nil || d == r.mu.byCuts {
			return old
		}
		r.mu.byCuts = d
		return d
	})
	if err != nil {
		return fmt.Errorf("router: cut at revision %d: %w", cut.Revision, err)
	}
	return nil
}

// learn takes newer descriptors from an answer. They count until the next change
// that comes with a cut.
func (r *Router) learn(hints []*rangepb.RangeDescriptor) {
	if len(hints) > 0 && r.dir.Load() != nil {
		r.publish(func(old *Directory) *Directory { return old.Newer(hints) })
	}
}

// learnFrom is learn for an error that may be a range's.
func (r *Router) learnFrom(err error) {
	if re, ok := errors.AsType[*rangepb.Error](err); ok {
		r.learn(re.Descriptors)
	}
}

// publish replaces the directory of new attempts, and wakes the tasks that wait for another one.
// next runs under the lock.
func (r *Router) publish(next func(old *Directory) *Directory) {
	var waiting []*task
	r.mu.Lock()
	if d := next(r.dir.Load()); r.dir.Swap(d) != d {
		waiting = valuesOf[*task](&r.mu.onDirectory)
	}
	r.mu.Unlock()
	wakeAll(waiting)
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
func backoff(attempt int) time.Duration { return background.Doubled(attempt-1, minBackoff, maxBackoff) }
