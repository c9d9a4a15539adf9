package replica

import (
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// ages are the latches, given or not, of owners that may wait out of key order. They cannot deadlock,
// because no owner that holds a latch waits behind an older one of them (R7).
//
// A request may wait for a latch through others that it does not conflict with. So any older latch
// of the range counts, whatever its keys.
type ages struct{ latches []*request }

func (a *ages) add(q *request) {
	if q.latch.Owner.GetAge() != 0 {
		a.latches = append(a.latches, q)
	}
}

func (a *ages) remove(q *request) {
	if q.latch.Owner.GetAge() != 0 {
		a.latches = slices.DeleteFunc(a.latches, func(other *request) bool { return other == q })
	}
}

// mayWait reports whether a latch request that has just arrived may wait for others.
func (a *ages) mayWait(owner *placementpb.TxnID) bool {
	older := func(q *request) bool { return isOlder(q.latch.Owner, owner) }
	return !owner.GetNoWait() && (!owner.GetHolds() || !slices.ContainsFunc(a.latches, older))
}

// isOlder reports whether a, which has an age, is older than b. Owners without one are the youngest.
func isOlder(a, b *placementpb.TxnID) bool {
	return b.Age == 0 || cmp.Or(cmp.Compare(a.Age, b.Age), cmp.Compare(a.NodeId, b.NodeId),
		cmp.Compare(a.Session, b.Session), cmp.Compare(a.Number, b.Number)) < 0
}
