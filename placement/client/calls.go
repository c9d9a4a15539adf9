package client

import (
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

type owner struct{ session, number uint64 }

// call is one request that waits for its answer.
type call struct {
	id uint64
	exchange
	// sent in the current session.
	sent bool
	// again: may be sent once more in the next session.
	again bool
	// withdrawn: the caller left after it was sent. It is never sent again.
	withdrawn bool
	// recall takes the message back from the link's queue; nil if the link cannot.
	recall func() bool
}

// exchange is the content of a call.
type exchange interface {
	// message returns a new message to send. Its session is filled in at each sending.
	message(id uint64) *placementpb.ToSequencer
	// done gets the answer, or an error.
	done(*placementpb.FromSequencer, error)
}

// funcCall is a call whose exchange is two functions.
type funcCall struct {
	call     call
	body     func(id uint64) *placementpb.ToSequencer
	answered func(*placementpb.FromSequencer, error)
}

func (f *funcCall) message(id uint64) *placementpb.ToSequencer { return f.body(id) }

func (f *funcCall) done(m *placementpb.FromSequencer, err error) { f.answered(m, err) }

// call makes a request: now, or when a session is established.
func (c *Client) call(again bool, body func(id uint64) *placementpb.ToSequencer, done func(*placementpb.FromSequencer, error)) (withdraw func()) {
	f := &funcCall{body: body, answered: done}
	f.call = call{exchange: f, again: again}
	return c.begin(&f.call)
}

// begin numbers a call, and sends it if a session is established.
func (c *Client) begin(k *call) (withdraw func()) {
	c.mu.Lock()
	if c.mu.stopped || len(c.mu.calls) >= c.cfg.MaxCalls {
		err := ErrOverloaded
		if c.mu.stopped {
			err = ErrStopped
		}
		c.mu.Unlock()
		k.done(nil, err)
		return func() {}
	}
	c.mu.lastID++
	id := c.mu.lastID
	k.id, c.mu.calls[id] = id, k
	m := k.message(k.id)
	if txn := m.GetTxnCommit(); txn != nil {
		c.mu.txns[owner{txn.Owner.GetSession(), txn.Owner.GetNumber()}] = id
	}
	withdraw = func() { c.withdraw(k) }
	if !c.mu.established {
		c.mu.Unlock()
		return withdraw
	}
	c.markSentLocked(k, m)
	c.mu.Unlock()
	c.transmit(k, m)
	return withdraw
}

// sendLocked marks the call sent and returns what to send.
func (c *Client) sendLocked(k *call) *placementpb.ToSequencer {
	m := k.message(k.id)
	c.markSentLocked(k, m)
	return m
}

// markSentLocked addresses a call's message to the current session.
func (c *Client) markSentLocked(k *call, m *placementpb.ToSequencer) {
	k.sent = true
	m.ClusterId, m.NodeId, m.Session = c.cfg.ClusterID, c.cfg.NodeID, c.mu.session
}

// takeCallsLocked removes the calls that match, in the order made.
func (c *Client) takeCallsLocked(match func(*call) bool) []*call {
	var taken []*call
	for id, k := range c.mu.calls {
		if match(k) {
			taken = append(taken, k)
			delete(c.mu.calls, id)
		}
	}
	for o, id := range c.mu.txns {
		if c.mu.calls[id] == nil {
			delete(c.mu.txns, o)
		}
	}
	slices.SortFunc(taken, func(a, b *call) int { return cmp.Compare(a.id, b.id) })
	return taken
}
