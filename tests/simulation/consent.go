package simulation

import (
	"fmt"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// holding says that a survivor had applied the changes of a span up to a revision. It comes from the
// running node, so it does not depend on what a recovery finds.
type holding struct {
	node     int
	span     rangepb.Span
	resolved int64
}

// noteHoldings records what the running ones among the survivors have applied.
func (r *recovered) noteHoldings(survivors []*simNode) {
	for _, n := range survivors {
		if n.down {
			continue
		}
		spans := n.core.Ranges.Readers.Spans()
		for _, id := range slices.Sorted(maps.Keys(spans)) {
			resolved, _ := n.core.Ranges.Readers.Resolved(id)
			r.holdings = append(r.holdings, holding{n.index, spans[id], resolved})
		}
	}
}

// answer is the operator's reply to a plan. It accepts exposed keys and lost writes, and torn transactions
// if no other state is to be had without them. It reports whether it has accepted something new.
func (r *recovered) answer(plan *recovery.Plan, consent *risk.Consent) (accepted bool) {
	r.unacknowledged = plan.Unacknowledged
	r.foundOldDisk = plan.HasOlderCopy()
	before, err := *consent, plan.Check()
	if risk.Needs(err, risk.AllowExposedKeys) {
		consent.AllowExposedKeys = true
		r.exposed = plan.ExposedUsers
	}
	if risk.Needs(err, risk.AllowLostWrites) {
		consent.AllowLostWrites = true
		r.acceptedLoss = true
	}
	if risk.Needs(err, risk.KeepNewest) && plan.Consistent >= plan.Compacted {
		consent.KeepNewest = true
	}
	return *consent != before
}

// checkHoldings requires that a recovery which accepted no loss has kept each committed write that a survivor held.
// A lost span is a risk of its own.
func (r *recovered) checkHoldings(truth []history.Event) error {
	if r.acceptedLoss {
		return nil
	}
	for _, e := range truth {
		if e.Kv.ModRevision <= r.kept || r.isLost(e.Kv.Key) {
			continue
		}
		if h := r.holderOf(e); h != nil {
			return fmt.Errorf("no risk was accepted, and a write that node %d held is lost: %v", h.node, e)
		}
	}
	return nil
}

// holderOf returns a holding that includes a change, or nil.
func (r *recovered) holderOf(e history.Event) *holding {
	for i, h := range r.holdings {
		if e.Kv.ModRevision <= h.resolved && h.span.Contains(e.Kv.Key) {
			return &r.holdings[i]
		}
	}
	return nil
}

// checkUnacknowledged requires that no client has ever seen a revision succeed for which the recovery rules that out.
func (r *recovered) checkUnacknowledged(ops []*history.Op) error {
	for _, op := range ops {
		if op.Outcome == history.OK && changed(op.Answer) && slices.Contains(r.unacknowledged, revisionOf(op)) {
			return fmt.Errorf("the recovery takes an acknowledged write for one that its leader gave up: %v", op)
		}
	}
	return nil
}
