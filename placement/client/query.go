package client

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// queryCall is the state of a query in one allocation, because every linearizable read makes one.
type queryCall struct {
	call     call
	permit   uint64
	ranges   []*placementpb.RangeEpoch
	answered func(*placementpb.QueryAnswer, error)
	// direct is the answer if the link gives it at once, and marks the room for its marks.
	direct placementpb.QueryAnswer
	marks  [4]int64
}

func (q *queryCall) message(id uint64) *placementpb.ToSequencer {
	m := new(struct {
		placementpb.ToSequencer
		body  placementpb.ToSequencer_Query
		query placementpb.Query
	})
	m.query.Id, m.query.Ranges, m.query.Permit = id, q.ranges, q.permit
	m.Body, m.body.Query = &m.body, &m.query
	return &m.ToSequencer
}

func (q *queryCall) done(m *placementpb.FromSequencer, err error) { q.answered(m.GetQuery(), err) }

// Query asks for R and the m of the ranges (R5), under a permit (R9). It is asked
// again when the session changes before the answer.
func (c *Client) Query(permit uint64, ranges []*placementpb.RangeEpoch, done func(*placementpb.QueryAnswer, error)) (withdraw func()) {
	c.mu.Lock()
	established, session := c.mu.established, c.mu.session
	c.mu.Unlock()
	q := &queryCall{permit: permit, ranges: ranges, answered: done}
	if established {
		a := &q.direct
		a.Marks = slices.Grow(q.marks[:0], len(ranges))[:len(ranges)]
		var ok bool
		if a.Revision, a.Compacted, ok = c.cfg.Link.Query(c.cfg.NodeID, session, permit, ranges, a.Marks); ok {
			done(a, nil)
			return func() {}
		}
	}
	q.call = call{exchange: q, again: true}
	return c.begin(&q.call)
}
