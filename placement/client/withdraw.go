package client

import "github.com/hawser-kv/hawser/proto/placementpb"

// transmit gives the message of a call to the link.
func (c *Client) transmit(k *call, m *placementpb.ToSequencer) {
	c.probe(m)
	c.askTime(m)
	session := m.Session // the link owns m afterwards
	recall := c.cfg.Link.Send(m)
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
	if c.mu.calls[k.key] != k {
		c.mu.Unlock()
		return
	}
	k.withdrawn = true
	unsent := !k.sent || k.recall != nil && k.recall()
	if !unsent && !k.again {
		c.mu.Unlock()
		return
	}
	delete(c.mu.calls, k.key)
	c.mu.Unlock()
	k.done(nil, ErrWithdrawn)
}
