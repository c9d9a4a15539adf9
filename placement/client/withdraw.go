package client

import "github.com/hawser-kv/hawser/proto/placementpb"

// Recaller is a Link that queues messages and can take one back while it waits.
type Recaller interface {
	// ReceiveRecallable is Receive. recall reports whether it kept the message from being
	// sent; it must not block or call the client. It is nil if the message is not queued.
	ReceiveRecallable(m *placementpb.ToSequencer) (recall func() bool)
}

// transmit gives the message of a call to the link.
func (c *Client) transmit(k *call, m *placementpb.ToSequencer) {
	c.probe(m)
	c.askTime(m)
	if c.recaller == nil {
		c.cfg.Link.Receive(m)
		return
	}
	session := m.Session // the link owns m afterwards
	recall := c.recaller.ReceiveRecallable(m)
	if recall == nil {
		return
	}
	c.mu.Lock()
	if c.mu.session == session {
		k.recall = recall
	}
	withdrawn := k.withdrawn
	c.mu.Unlock()
	if withdrawn { // while the link was taking it
		c.withdraw(k)
	}
}

// withdraw ends a call with ErrWithdrawn. The exception is a change that has left the node:
// its caller may have latches or leases to release, and still gets the answer.
func (c *Client) withdraw(k *call) {
	c.mu.Lock()
	if c.mu.calls[k.id] != k {
		c.mu.Unlock()
		return
	}
	k.withdrawn = true
	unsent := !k.sent || k.recall != nil && k.recall()
	if !unsent && !k.again {
		c.mu.Unlock()
		return
	}
	delete(c.mu.calls, k.id)
	if txn := k.message(k.id).GetTxnCommit(); txn != nil {
		delete(c.mu.txns, owner{txn.Owner.GetSession(), txn.Owner.GetNumber()})
	}
	c.mu.Unlock()
	k.done(nil, ErrWithdrawn)
}
