package client

import (
	"context"
	"sync"
)

// StallTimeouts is the number of election timeouts without progress after which a node counts as
// cut off, behind or stalled. etcd waits as long for a leader (etcd/X1).
const StallTimeouts = 3

// Contact tracks whether the sequencer answers this node. Knowing a leader does not show that:
// the link may be cut in one direction, and a node without a vote sees no elections. The zero
// value is in contact. Safe for concurrent use.
type Contact struct {
	mu sync.Mutex
	// quiet counts the ticks since the last answer.
	quiet int
	// probing: a query is waiting for its answer.
	probing bool
	// lost ends when contact is lost, and is replaced when it returns.
	lost context.Context
	lose context.CancelFunc
}

// WhenLost returns a context that ends when contact is lost, or has ended if it is.
func (c *Contact) WhenLost() context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.whenLostLocked()
}

func (c *Contact) whenLostLocked() context.Context {
	if c.lost == nil {
		c.lost, c.lose = context.WithCancel(context.Background())
	}
	return c.lost
}

// Heard records an answer of the sequencer.
func (c *Contact) Heard() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.quiet = 0
	if c.lost != nil && c.lost.Err() != nil {
		c.lost = nil
	}
}

// QuietTicks returns the number of ticks since the last answer.
func (c *Contact) QuietTicks() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.quiet
}

// Tick passes one tick. A probe is sent after half an election timeout without an answer, and
// contact is lost after another whole one.
func (c *Contact) Tick(electionTicks int, probe func(done func(answered bool))) {
	c.mu.Lock()
	c.quiet++
	if c.quiet >= electionTicks/2+electionTicks {
		c.whenLostLocked()
		c.lose()
	}
	due := !c.probing && c.quiet >= electionTicks/2
	c.probing = c.probing || due
	c.mu.Unlock()
	if !due {
		return
	}
	probe(func(answered bool) {
		if answered {
			c.Heard()
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.probing = false
	})
}
