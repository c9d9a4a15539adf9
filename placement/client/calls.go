package client

import (
	"cmp"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

type owner struct{ session, number uint64 }

func ownerOf(id *placementpb.TxnID) owner { return owner{id.GetSession(), id.GetNumber()} }

// What happens to a request that is unanswered when its session ends.
const (
	repeated = true  // it is sent again in the next session
	once     = false // it fails with ErrSessionOver, and may have had its effect
)

// call is one request that waits for its answer.
type call struct {
	id uint64
	// body returns the request under an id, anew for each sending. done gets the answer, or an error.
	body func(id uint64) placementpb.ToSequencerBody
	done func(*placementpb.FromSequencer, error)
	// owner is that of a commit, and otherwise zero.
	owner owner
	// sent in the current session.
	sent bool
	// again: may be sent once more in the next session.
	again bool
	// withdrawn: the caller left after it was sent. It is never sent again.
	withdrawn bool
	// recall takes the message back from the link's queue; nil if the link cannot.
	recall func() bool
}

// ask makes a request: now, or when a session is established. body returns it under the call's id, and result
// takes what done gets out of the answer.
func ask[T any](c *Client, again bool, result func(*placementpb.FromSequencer) T, done func(T, error), body func(id uint64) placementpb.ToSequencerBody) (withdraw func()) {
	return c.begin(&call{body: body, again: again, done: func(m *placementpb.FromSequencer, err error) { done(result(m), err) }})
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
	m := &placementpb.ToSequencer{Body: k.body(id)}
	if txn := m.GetTxnCommit(); txn != nil {
		k.owner = ownerOf(txn.Owner)
		c.mu.txns[k.owner] = id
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

// markSentLocked addresses a call's message to the current session.
func (c *Client) markSentLocked(k *call, m *placementpb.ToSequencer) {
	k.sent = true
	m.ClusterId, m.NodeId, m.Session = c.cfg.ClusterID, c.cfg.NodeID, c.mu.session
}

// takeAnsweredLocked removes the call that a message answers and returns it, or nil.
func (c *Client) takeAnsweredLocked(m *placementpb.FromSequencer) *call {
	id := cmp.Or(m.GetQuery().GetId(), m.GetLease().GetId(), m.GetLeases().GetId(), m.GetSplit().GetId(),
		m.GetCompact().GetId(), m.GetAuth().GetId(), m.GetAlarm().GetId(), m.GetNode().GetId(),
		m.GetMember().GetId(), m.GetPlacement().GetId(), m.GetFollow().GetId(), m.GetTimes().GetId())
	if txn := m.GetTxn(); txn != nil {
		id = c.mu.txns[ownerOf(txn.Owner)]
		delete(c.mu.txns, ownerOf(txn.Owner))
	}
	k := c.mu.calls[id]
	delete(c.mu.calls, id)
	return k
}

// callsLocked returns the calls that match, in the order made.
func (c *Client) callsLocked(match func(*call) bool) (calls []*call) {
	for _, k := range c.mu.calls {
		if match(k) {
			calls = append(calls, k)
		}
	}
	slices.SortFunc(calls, func(a, b *call) int { return cmp.Compare(a.id, b.id) })
	return calls
}

// takeCallsLocked is callsLocked that removes them.
func (c *Client) takeCallsLocked(match func(*call) bool) []*call {
	taken := c.callsLocked(match)
	for _, k := range taken {
		delete(c.mu.calls, k.id)
	}
	maps.DeleteFunc(c.mu.txns, func(_ owner, id uint64) bool { return c.mu.calls[id] == nil })
	return taken
}
