package node

import (
	"context"
	"errors"
	"sync"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// contact tracks whether the sequencer answers this node. Knowing a leader does not show that:
// the link may be cut in one direction, and a node without a vote sees no elections. The zero
// value is in contact. Safe for concurrent use.
type contact struct {
	mu sync.Mutex
	// quiet counts the ticks since the last answer.
	quiet int
	// probing: a query is waiting for its answer.
	probing bool
	// lost ends when contact is lost, and is replaced when it returns.
	lost context.Context
	lose context.CancelFunc
}

// whenLost returns a context that ends when contact is lost, or has ended if it is.
func (c *contact) whenLost() context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.whenLostLocked()
}

func (c *contact) whenLostLocked() context.Context {
	if c.lost == nil {
		c.lost, c.lose = context.WithCancel(context.Background())
	}
	return c.lost
}

// heard records an answer of the sequencer.
func (c *contact) heard() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.quiet = 0
	if c.lost != nil && c.lost.Err() != nil {
		c.lost = nil
	}
}

// quietTicks returns the number of ticks since the last answer.
func (c *contact) quietTicks() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.quiet
}

// tick passes one tick. A probe is sent after half an election timeout without an answer, and
// contact is lost after another whole one.
func (c *contact) tick(electionTicks int, probe func(done func(answered bool))) {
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
			c.heard()
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.probing = false
	})
}

// probeSequencer asks the sequencer for the current revision.
func (c *Core) probeSequencer(done func(answered bool)) {
	c.Client.Query(placementpb.Unchecked, nil, func(a *placementpb.QueryAnswer, err error) { done(err == nil && !a.Refused) })
}

// errContactLost interrupts a request that can be answered locally.
var errContactLost = errors.New("no contact with the sequencer")

// currentOrLocal is current, but answers with what this node knows while it has no contact
// with the sequencer.
func (c *Core) currentOrLocal(ctx context.Context, permit uint64) (revision, compacted int64, err error) {
	revision, compacted, err = c.currentUnless(ctx, permit, c.Meta.contact.whenLost().Done())
	if errors.Is(err, errContactLost) {
		_, compacted = c.Frontier.Revision()
		return c.Router.LocalRevision(), compacted, nil
	}
	return revision, compacted, err
}

// localLeases returns the leases in this node's replica of the meta group, once that is
// initialized.
func (c *Core) localLeases() (ids []int64, ok bool) {
	if c.Meta.secondHand() {
		return nil, false
	}
	return c.Placement.LeaseIDs(), true
}
