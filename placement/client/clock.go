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
