package client

import (
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// callKey finds the call that an answer belongs to: a commit by its owner, and any other by its id.
type callKey struct{ id, session, number uint64 }

func ownerKey(owner *placementpb.TxnID) callKey {
	return callKey{session: owner.GetSession(), number: owner.GetNumber()}
}

// What happens to a request that is unanswered when its session ends.
const (
	repeated = true  // it is sent again in the next session
	once     = false // it fails with ErrSessionOver, and may have had its effect
)

// call is one request that waits for its answer.
type call struct {
	id  uint64
	key callKey
	// body is the request, which all its sendings share. done gets the answer, or an error.
	body placementpb.ToSequencerBody
	done func(*placementpb.FromSequencer, error)
	// sent in the current session.
	sent bool
	// again: may be sent once more in the next session.
	again bool
	// withdrawn: the caller left after it was sent. It is never sent again.
	withdrawn bool
	// recall takes the message back from the link's queue; nil if the link cannot.
	recall func() bool
}

// ask makes a request: now, or when a session is established. id is the field of body that takes the call's
// number, or nil for a commit. result takes what done gets out of the answer.
func ask[T any](c *Client, again bool, id *uint64, body placementpb.ToSequencerBody, result func(*placementpb.FromSequencer) T, done func(T, error)) (withdraw func()) {
	return c.begin(&call{body: body, again: again, done: func(m *placementpb.FromSequencer, err error) { done(result(m), err) }}, id)
}

// begin numbers a call, and sends it if a session is established.
func (c *Client) begin(k *call, id *uint64) (withdraw func()) {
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
	k.id, k.key = c.mu.lastID, callKey{id: c.mu.lastID}
	if commit, ok := k.body.(*placementpb.ToSequencer_TxnCommit); ok {
		k.key = ownerKey(commit.TxnCommit.Owner)
	} else {
		*id = k.id
	}
	c.mu.calls[k.key] = k
	withdraw = func() { c.withdraw(k) }
	if !c.mu.established {
		c.mu.Unlock()
		return withdraw
	}
	m := c.markSentLocked(k)
	c.mu.Unlock()
	c.transmit(k, m)
	return withdraw
}

// markSentLocked returns a call's message for the current session.
func (c *Client) markSentLocked(k *call) *placementpb.ToSequencer {
	k.sent = true
	return &placementpb.ToSequencer{ClusterId: c.cfg.ClusterID, NodeId: c.cfg.NodeID, Session: c.mu.session, Body: k.body}
}

// takeAnsweredLocked removes the call that a message answers and returns it, or nil.
func (c *Client) takeAnsweredLocked(m *placementpb.FromSequencer) *call {
	key := ownerKey(m.GetTxn().GetOwner())
	key.id = cmp.Or(m.GetQuery().GetId(), m.GetLease().GetId(), m.GetLeases().GetId(), m.GetSplit().GetId(),
		m.GetCompact().GetId(), m.GetAuth().GetId(), m.GetAlarm().GetId(), m.GetNode().GetId(),
		m.GetMember().GetId(), m.GetPlacement().GetId(), m.GetFollow().GetId(), m.GetTimes().GetId(), m.GetUpgrade().GetId())
	k := c.mu.calls[key]
	delete(c.mu.calls, key)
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
		delete(c.mu.calls, k.key)
	}
	return taken
}
