package sequencer

import "github.com/hawser-kv/hawser/placement/lease"

// spares reports whether a range's request to abort an owner is ignored for now, because the
// owner is revoking a lease and earlier attempts ran out of time. The range keeps the latch and
// asks again. Leases that are revoked together have few keys, and get no extra time.
func (g *leasing) spares(id ownerID) bool {
	var closed []int64
	for leaseID, by := range g.closed { // the order does not matter
		if by == id {
			closed = append(closed, leaseID)
		}
	}
	if len(closed) != 1 {
		return false
	}
	l := g.table.Get(closed[0])
	return l != nil && g.table.Spare(l, lease.Attempt{Node: id.node, Session: id.session, Number: id.number})
}
