package admission

import (
	"container/list"
	"context"
	"time"
)

type state uint8

const (
	waiting state = iota
	running
	// stuck is running, but outside the window.
	stuck
	// aside is running, but waits for something that says nothing about its lane: see StepAside.
	aside
	ended
)

// Ticket is a request's place in a queue, and then in a window.
type Ticket struct {
	Request
	of *Controller
	// immediate: it never waited. It does not change after Submit.
	immediate bool
	// memory is the budget that counts its bytes, or nil.
	memory *memory
	pace   pace

	// The rest is guarded by the controller's lock.
	state state
	// since is when the ticket began to wait, or to run.
	since time.Duration
	// light: it was admitted within the window's lowest limit.
	light bool
	// abandoned: its client has left.
	abandoned bool
	err       error
	decided   func(error)
	flow      *branch
	// stopExpiry is nil unless it has waited with a time limit.
	stopExpiry func()
	// inOrder is its place among the lane's running tickets.
	inFlow, inOrder *list.Element
}

// mayExpire reports whether the request is rejected if it would wait too long.
func (t *Ticket) mayExpire() bool {
	return !t.patient && !t.Spared && t.Origin == Remote && t.pace == free
}

// Immediate reports whether the request was admitted without waiting.
func (t *Ticket) Immediate() bool { return t.immediate }

// WhenDecided calls f, perhaps inline, with nil when the request may start or with ErrOverloaded.
// If Done is called first, f may never be.
func (t *Ticket) WhenDecided(f func(error)) {
	t.of.mu.Lock()
	if t.state == waiting {
		t.decided = f
		t.of.mu.Unlock()
		return
	}
	err := t.err
	t.of.mu.Unlock()
	f(err)
}

// Wait blocks until the request may start. After an error, which is ErrOverloaded or the context's,
// the ticket is done.
func (t *Ticket) Wait(ctx context.Context) error {
	if t.immediate {
		return nil
	}
	decided := make(chan error, 1)
	t.WhenDecided(func(err error) { decided <- err })
	select {
	case err := <-decided:
		return err
	case <-ctx.Done():
		t.Done(false)
		return ctx.Err()
	}
}

// Done ends the request. It may be called again. served says that the request went the whole way of
// its kind, so that its latency shows the load; an error or a failed compare does not.
func (t *Ticket) Done(served bool) {
	c := t.of
	c.update(&c.lanes[t.lane], func(l *lane, now time.Duration) {
		if t.state == running || t.state == stuck {
			l.unanswered.answered(now, t, served)
			if served {
				// More reads in flight would only wait for the scans.
				l.window.observe(now, t.since, t.class, t.light, t.lane != Read || c.lanes[Scan].queue.length == 0)
			}
		}
		c.end(t, now)
	})
}

// Abandon ends a write whose client has left. The write may go on, so it keeps its place for a few
// times as long as it has run. Otherwise short deadlines would refill the window without limit.
func (t *Ticket) Abandon() {
	c := t.of
	c.mu.Lock()
	ran, counts := c.cfg.Now()-t.since, t.state == running
	t.abandoned = true
	c.mu.Unlock()
	if !counts || ran >= stuckAfter {
		t.Done(false)
		return
	}
	c.cfg.After(min(4*ran, stuckAfter-ran), func() { t.Done(false) })
}

// StepAside gives up the place of an admitted request that goes on as a scan, or that waits for its client or for
// background work. It keeps its memory, and a heavy call its turn, until it is done.
func (t *Ticket) StepAside() {
	t.of.update(&t.of.lanes[t.lane], func(l *lane, _ time.Duration) { l.stepAside(t) })
}
