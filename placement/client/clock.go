package client

import "github.com/hawser-kv/hawser/proto/placementpb"

// clusterClock is a server's view of the cluster's time. Its methods must not block or call the client.
type clusterClock interface {
	// Ask returns a question for the sequencer, or nil if none is due.
	Ask(newSession bool) *placementpb.ClockReading
	// Learn takes an answer.
	Learn(*placementpb.ClockReading)
}

// askTime adds a question to a subscription, so that the time is known with the first cut, and to a query
// without ranges, by which every server regularly checks its contact with the sequencer.
func (c *Client) askTime(m *placementpb.ToSequencer) {
	subscribes, query := m.GetSubscribe() != nil, m.GetQuery()
	if subscribes || query != nil && len(query.Ranges) == 0 {
		m.Clock = c.cfg.Clock.Ask(subscribes)
	}
}

// learnTime passes on the answer in a message of the current session.
func (c *Client) learnTime(m *placementpb.FromSequencer) {
	if m.Clock == nil {
		return
	}
	c.mu.Lock()
	current := m.Session == c.mu.session && m.Epoch >= c.mu.epoch
	c.mu.Unlock()
	if current {
		c.cfg.Clock.Learn(m.Clock)
	}
}
