package sequencer

import (
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// renewalMillis is how long a keep-alive waits here for the end of a revoke. A revoke that needs an
// unavailable range never ends, and a node has only so many calls in flight.
const renewalMillis = 1000

// returnRenewals rejects the keep-alives that have waited too long. Their nodes repeat them for as
// long as their clients wait.
func (g *leasing) returnRenewals() {
	waits := func(by renewal) bool { return g.table.Now()-by.since < renewalMillis }
	for _, id := range sortedKeys(g.renewals, func(waiting []renewal) bool { return !waits(waiting[0]) }) {
		waiting := g.renewals[id]
		for ; len(waiting) > 0 && !waits(waiting[0]); waiting = waiting[1:] {
			if by := waiting[0]; by.waits() {
				g.speech.tell(by.node, leaseRefusal(by.id, placementpb.RefusalReason_REFUSAL_REASON_LEASE_CLOSED))
			}
		}
		if g.renewals[id] = waiting; len(waiting) == 0 {
			delete(g.renewals, id)
		}
	}
}
