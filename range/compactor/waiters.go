package compactor

import (
	"slices"

	"github.com/hawser-kv/hawser/mvcc"
)

// waiter waits until the garbage of each key is removed up to a revision. Its keys skip all delays.
type waiter struct {
	want mvcc.Thresholds
	// flush: it waits for no incomplete range, and ends when nothing more can be removed.
	flush bool
	done  func(error)
}

// Await calls done once all garbage below the revision that want gives each key is removed: at once if it is.
// An error is the fault that ended the compactor. done may still be called after cancel.
func (c *Compactor) Await(want mvcc.Thresholds, done func(error)) (cancel func()) {
	c.refresh()
	return c.add(&waiter{want: want, done: done})
}

// Flush is Await for all garbage that can be removed now.
func (c *Compactor) Flush(done func(error)) (cancel func()) {
	return c.add(&waiter{want: c.refresh(), flush: true, done: done})
}

func (c *Compactor) add(w *waiter) (cancel func()) {
	c.mu.Lock()
	c.mu.waiters = append(c.mu.waiters, w)
	c.mu.Unlock()
	c.tell(nil, nil)
	c.Kick()
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.mu.waiters = slices.DeleteFunc(c.mu.waiters, func(other *waiter) bool { return other == w })
	}
}

// partial reports whether the wait is for some keys only, such as a tenant's. It must not slow the
// requests for other keys.
func (w *waiter) partial() bool { return !w.flush && w.want.Lowest(nil, nil) <= 0 }

// Awaited says whether somebody waits for what a compaction of all keys removes (Await).
func (c *Compactor) Awaited() bool {
	return c.hasWaiter(func(w *waiter) bool { return !w.flush && !w.partial() })
}

func (c *Compactor) hasWaiter(is func(*waiter) bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.mu.waiters, is)
}

// flushing returns the waiters of Flush.
func (c *Compactor) flushing() []*waiter {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.mu.waiters), func(w *waiter) bool { return !w.flush })
}

// tell ends the waits that are satisfied, and those that are flushed. A fault, which stays, ends all.
func (c *Compactor) tell(flushed []*waiter, fault error) {
	var satisfied, failed []*waiter
	c.mu.Lock()
	if fault == nil {
		fault = c.mu.err
	}
	c.mu.err = fault
	removed := c.cfg.Store.Removed()
	c.mu.waiters = slices.DeleteFunc(c.mu.waiters, func(w *waiter) bool {
		switch {
		case !w.want.Exceeds(removed) || slices.Contains(flushed, w):
			satisfied = append(satisfied, w)
		case fault != nil:
			failed = append(failed, w)
		default:
			return false
		}
		return true
	})
	c.mu.Unlock()
	for _, w := range satisfied {
		w.done(nil)
	}
	for _, w := range failed {
		w.done(fault)
	}
}
