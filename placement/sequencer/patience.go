package sequencer

import (
	"maps"
	"slices"
)

// closeMillis is how long a lease stays closed for the first attempt to revoke it, however well its
// node answers.
const closeMillis = 10_000

// closing records which owner closed a lease, and when on the lease clock.
type closing struct {
	by    ownerID
	since int64
}

// reopenOverdue opens the leases whose revoke has run out of time, or whose revoking member is down
// or proxy silent. A late commit is rejected, and its node tries again.
func (g *leasing) reopenOverdue() {
	for _, id := range slices.Sorted(maps.Keys(g.closed)) {
		c := g.closed[id]
		age := g.table.Now() - c.since
		if g.abandoned(c) || age >= renewalMillis && g.control.Down(c.by.node) || age >= closeMillis && !g.table.Spare(g.table.Get(id), c.by) {
			g.revokeFailed(id)
		}
	}
}

// spares reports whether a range's request to abort an owner is ignored for now, because the
// owner is revoking a lease and earlier attempts ran out of time. The range keeps the latch and
// asks again. Leases that are revoked together have few keys, and get no extra time.
func (g *leasing) spares(id ownerID) bool {
	closed := sortedKeys(g.closed, func(c closing) bool { return c.by == id })
	if len(closed) != 1 {
		return false
	}
	l := g.table.Get(closed[0])
	return l != nil && g.table.Spare(l, id)
}
