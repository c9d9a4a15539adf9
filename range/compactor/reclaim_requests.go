package compactor

import (
	"sync"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/range/engine"
)

// requests are the unanswered calls of DiskReclaimer.Request.
type requests struct {
	arrived background.Signal
	mu      struct {
		sync.Mutex
		incoming []func()
	}
	// Only the task uses the rest. waiting were taken from incoming, and notBefore ends the pause
	// after the last requested compaction.
	waiting   []func()
	notBefore time.Time
}

// Request asks for an LSM compaction of all history that has been removed, whatever Pebble's
// estimate says: that lags behind a flush, and misses rows in level 0. The task calls done
// afterwards, also after a failure, or at once if nothing was removed since the last compaction.
// Requested compactions begin at most once a second, and take at most half of the time.
func (d *DiskReclaimer) Request(done func()) {
	r := &d.requests
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.incoming = append(r.mu.incoming, done)
	r.arrived.Notify()
}

// serveRequests answers the requests, unless they must wait for the end of the pause.
func (d *DiskReclaimer) serveRequests(t *background.Task, policy *engine.Reclaimer) (err error) {
	r := &d.requests
	r.mu.Lock()
	r.waiting = append(r.waiting, r.mu.incoming...)
	r.mu.incoming = nil
	r.mu.Unlock()
	if removed := d.cfg.Removed(); len(r.waiting) > 0 && !policy.HasMerged(removed) {
		began := t.Now()
		if began.Before(r.notBefore) {
			return nil
		}
		err = d.flush(t, policy, removed)
		if err == nil {
			err = d.merge(t, policy, d.cfg.Engine.Size())
		}
		r.notBefore = began.Add(max(interval, 2*t.Now().Sub(began)))
	}
	for _, done := range r.waiting {
		done()
	}
	r.waiting = nil
	return err
}

// due returns when the task must run again, given the time of its next step.
func (r *requests) due(step time.Time) time.Time {
	if len(r.waiting) > 0 && r.notBefore.Before(step) {
		return r.notBefore
	}
	return step
}
