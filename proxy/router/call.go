package router

import "sync"

// sequencerCall tracks the call to the sequencer that a request waits for, so that it can be
// withdrawn when the client leaves. A request has one such call at a time, but its answer may
// start the next one before the first has returned, so calls are numbered.
type sequencerCall struct {
	mu        sync.Mutex
	latest    int
	withdraw  func()
	abandoned bool
}

// begin returns the number of the call that is about to be made.
func (c *sequencerCall) begin() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.latest++
	return c.latest
}

// made records how to withdraw a call, or withdraws it if the client has left.
func (c *sequencerCall) made(number int, withdraw func()) {
	c.mu.Lock()
	abandoned := c.abandoned
	if number == c.latest {
		c.withdraw = withdraw
	}
	c.mu.Unlock()
	if abandoned {
		withdraw()
	}
}

// abandon withdraws the current call and any later one. The caller must hold no lock that
// the call's callback takes.
func (c *sequencerCall) abandon() {
	c.mu.Lock()
	withdraw := c.withdraw
	c.abandoned, c.withdraw = true, nil
	c.mu.Unlock()
	if withdraw != nil {
		withdraw()
	}
}
