package client

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Query asks for R and the m of the ranges (R5), under a permit (R9). It is asked
// again when the session changes before the answer.
func (c *Client) Query(permit uint64, ranges []*placementpb.RangeEpoch, done func(*placementpb.QueryAnswer, error)) (withdraw func()) {
	c.mu.Lock()
	established, session := c.mu.established, c.mu.session
	c.mu.Unlock()
	if established {
		// This is one allocation, because every linearizable read on the sequencer's node ends here.
		a := new(struct {
			placementpb.QueryAnswer
			room [4]int64
		})
		a.Marks = slices.Grow(a.room[:0], len(ranges))[:len(ranges)]
		var ok bool
		if a.Revision, a.Compacted, ok = c.cfg.Link.Query(c.cfg.NodeID, session, permit, ranges, a.Marks); ok {
			done(&a.QueryAnswer, nil)
			return func() {}
		}
	}
	return c.QueryLeases(permit, ranges, nil, done)
}
