package replica

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/mvcc"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// One check of a blocker looks at no more requests than this, and at no more pairs of spans.
const verifiedRequests, verifiedSpanPairs = 256, 32 << 10

// plainConflicts has the requests of a conflict table, in the order of their arrival.
type plainConflicts []*ticket

func (p plainConflicts) find(t *ticket) (int, bool) {
	return slices.BinarySearchFunc(p, t.place, func(other *ticket, place uint64) int { return cmp.Compare(other.place, place) })
}

func (p *plainConflicts) remove(t *ticket) {
	if i, found := p.find(t); found {
		*p = slices.Delete(*p, i, i+1)
	}
}

// verifyBlocker checks that a request waits for the latest earlier one that conflicts with it.
func (p plainConflicts) verifyBlocker(t *ticket) {
	at, _ := p.find(t)
	pairs := 0
	for _, earlier := range slices.Backward(p[max(at-verifiedRequests, 0):at]) {
		pairs += len(earlier.accesses) * len(t.accesses)
		if pairs > verifiedSpanPairs {
			return
		}
		conflict := anyPairConflicts(earlier.accesses, t.accesses)
		if waits := t.blocker == earlier; waits != conflict {
			invariants.Failf("conflicts: request %d waits for request %d: %t; their spans conflict: %t", t.place, earlier.place, waits, conflict)
		}
		if conflict {
			return
		}
	}
	if t.blocker != nil && at <= verifiedRequests {
		invariants.Failf("conflicts: request %d waits for request %d, which is not an earlier one in the table", t.place, t.blocker.place)
	}
}

func anyPairConflicts(some, others []mvcc.Access) bool {
	endsAfter := func(a, b *mvcc.Access) bool { return len(a.End) == 0 || bytes.Compare(b.Start, a.End) < 0 }
	for i := range some {
		for j := range others {
			if a, b := &some[i], &others[j]; (a.Write || b.Write) && endsAfter(a, b) && endsAfter(b, a) {
				return true
			}
		}
	}
	return false
}

// verifyFirstDeposit checks that an owner has one deposit at a time, so that its reference is unambiguous.
func verifyFirstDeposit(held *deposit.Set, d deposit.Deposit) {
	if old, ok := held.Get(d.Owner); ok && !bytes.Equal(old.Effects, d.Effects) {
		invariants.Failf("deposit: owner %v replaces its effects of %d bytes with others of %d", d.Owner, len(old.Effects), len(d.Effects))
	}
}

// verifyReference checks the effects that a reference has led to against the keys that the coordinator has
// named in it. It does nothing if encoded is no reference.
func verifyReference(encoded []byte, effects []mvcc.Effect) {
	reference, err := deposit.DecodeReference(encoded)
	if err != nil {
		return
	}
	if len(effects) == 0 {
		invariants.Failf("deposit: that of owner %v has no effects", reference.Owner)
	}
	for i := range effects {
		if e := &effects[i]; e.IsSpan() || !reference.Span.Contains(e.Key) {
			invariants.Failf("deposit: that of owner %v changes %q (a span: %t); its reference names single keys of %v", reference.Owner, e.Key, e.IsSpan(), reference.Span)
		}
	}
}

// verifyOwnEffects checks that the effects which a leader applies without decoding are those of its entry.
func verifyOwnEffects(encoded []byte, own []mvcc.Effect) {
	decoded, err := mvcc.DecodeEffects(encoded)
	sameValue := func(a, b mvcc.Effect) bool { return bytes.Equal(a.Value, b.Value) }
	if err != nil || !bytes.Equal(mvcc.AppendEffects(nil, own), encoded) || !slices.EqualFunc(own, decoded, sameValue) {
		invariants.Failf("own effects: the leader applies %d effects that differ from the %d of its entry: %v", len(own), len(decoded), err)
	}
}
