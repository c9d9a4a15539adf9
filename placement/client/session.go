package client

import (
	"cmp"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// handle takes a message of S that needs no more witnesses, in the order in which S sent them.
func (c *Client) handle(m *placementpb.FromSequencer) {
	if c.failsTermCheck(m) {
		// This node has no vote, or may have voted for another S before this one judged. The next session
		// begins with that one; what waits for an answer is asked again there, or dropped.
		return
	}
	c.mu.Lock()
	if c.mu.stopped || m.Epoch < c.mu.epoch {
		c.mu.Unlock()
		return
	}
	newer, current := m.Epoch > c.mu.epoch, m.Session == c.mu.session
	c.mu.epoch = m.Epoch
	switch {
	case m.GetNode() != nil && m.GetNode().Id == 0: // S gives the node no session
		c.mu.Unlock()
		if current {
			c.cfg.Refused(m.GetNode().Reason)
		}
	case m.GetCut().GetFirst() && current:
		c.mu.established = true
		c.mu.Unlock()
		c.establish(m)
	case m.Dismissed && current && !newer:
		// S has answered all that had an effect.
		c.mu.dismissed = m.Session
		for _, k := range c.mu.calls {
			k.sent = false
		}
		c.unlockAndSubscribe()
	case newer, m.Body == nil && (current || !c.mu.established):
		c.unlockAndSubscribe() // another S, or this one does not know the session
	case current && (c.mu.established || m.GetFencePoll() != nil):
		answered := c.takeAnsweredLocked(m)
		c.mu.Unlock()
		c.dispatch(m, answered)
	default: // It is of an older session, or the session is not established.
		c.mu.Unlock()
	}
}

// dispatch passes a message of the session to the call that it answers, if not nil, or to the part of the
// node that it is for. An answer to a withdrawn call goes nowhere.
func (c *Client) dispatch(m *placementpb.FromSequencer, answered *call) {
	switch id := rangeOf(m); {
	case answered != nil:
		answered.done(m, nil)
	case id != 0:
		c.cfg.Range(id, m)
	case m.GetCut() != nil:
		c.cfg.Cut(m.GetCut())
	case m.GetLeaseExpired() != nil:
		c.cfg.LeasesExpired(m.GetLeaseExpired().Leases)
	case m.GetSplitOrder() != nil:
		c.cfg.SplitOrdered(m.GetSplitOrder())
	case m.GetHeartbeat() != nil:
		c.cfg.Heartbeat(m.Epoch, m.GetHeartbeat())
		c.Send(&placementpb.ToSequencer{Session: m.Session, Body: &placementpb.ToSequencer_HeartbeatAck{HeartbeatAck: &placementpb.HeartbeatAck{}}})
	}
}

// rangeOf returns the range for whose replica a message is, or 0.
func rangeOf(m *placementpb.FromSequencer) uint64 {
	return cmp.Or(m.GetGrant().GetRangeId(), m.GetRegistered().GetRangeId(), m.GetDecided().GetRangeId(),
		m.GetUnlatch().GetRangeId(), m.GetDeactivated().GetRangeId(), m.GetWake().GetRangeId(),
		m.GetReplicaPoll().GetRangeId(), m.GetMergePoll().GetRangeId(), m.GetFencePoll().GetRangeId())
}

// establish begins the session with its first cut: the directory first, then the leaders, then what waited.
func (c *Client) establish(first *placementpb.FromSequencer) {
	c.cfg.Cut(first.GetCut())
	c.cfg.NewSession(first.Epoch, first.Session)

	c.mu.Lock()
	var waiting []*call
	if c.mu.established && c.mu.session == first.Session {
		waiting = c.callsLocked(func(k *call) bool { return !k.sent })
	}
	messages := make([]*placementpb.ToSequencer, len(waiting))
	for i, k := range waiting {
		messages[i] = c.markSentLocked(k)
	}
	c.mu.Unlock()
	for i, m := range messages {
		c.transmit(waiting[i], m)
	}
}
