package simulation

import (
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// inquire asks a server for the list of leases, and about one of them.
func (l *leases) inquire(n *simNode) {
	if len(l.known) == 0 {
		return
	}
	l.known[n.w.rng.IntN(len(l.known))].inquire(n)
	var checks []func(listed []int64)
	for _, known := range l.known {
		check := known.expectation(n)
		checks = append(checks, func(listed []int64) { check(slices.Contains(listed, known.id)) })
	}
	n.front().Client.ListLeases(func(list *placementpb.LeaseListed, err error) {
		if err != nil || list.Refused {
			return
		}
		for _, check := range checks {
			check(list.Leases)
		}
	})
}

// inquire asks a server whether the lease exists.
func (l *simLease) inquire(n *simNode) {
	check := l.expectation(n)
	n.front().Client.QueryLease(l.id, func(a *placementpb.LeaseAnswer, err error) {
		if err == nil && (!a.Refused || a.Reason == placementpb.RefusalReason_REFUSAL_REASON_LEASE_NOT_FOUND) {
			check(!a.Refused)
		}
	})
}

// expectation returns the check of the answer to a question that a server gets now.
func (l *simLease) expectation(n *simNode) func(found bool) {
	w, wasOver := n.w, l.over
	return func(found bool) {
		switch {
		case found && wasOver:
			w.failed(fmt.Errorf("server %d finds lease %d after a client has learned of its end (R8)", n.index, l.id))
		case !found && !l.revoked && !l.ofGuest && w.time.now < l.until:
			w.failed(fmt.Errorf("lease %d is not found at %v: it was to live until %v", l.id, w.time.now, l.until))
		}
	}
}
