package simulation

import (
	"fmt"
	"slices"
	"sort"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// quietClaim is a node's belief that a span has no change above after, up to and including upTo (I2).
type quietClaim struct {
	node        int
	source      string
	span        rangepb.Span
	after, upTo int64
}

// quietAudit compares what nodes conclude from their cuts with the history. A wrong conclusion would
// otherwise show only if a read or a recovery relied on a replica that lags just then.
type quietAudit struct {
	// open are the claims that the history has not reached.
	open []quietClaim
	// proofs are the claims that a node must not forget.
	proofs proofLedger
}

// quietAuditTicks is the interval between two looks at a node.
const quietAuditTicks = 3

// ticked may look at a member after its tick. a may be nil.
func (a *auditor) ticked(n *simNode) error {
	if a == nil || !a.w.playing || a.w.following != nil || n.peers.audit.ticks%quietAuditTicks != 0 || n.core.Router.Directory() == nil {
		return nil
	}
	a.quiet.readFrontier(n)
	if err := a.quiet.readStoredCuts(n); err != nil {
		return err
	}
	return a.quiet.check(a.w.run.Truth)
}

func (a *quietAudit) add(c quietClaim) {
	if c.after < c.upTo {
		a.open = append(a.open, c)
	}
}

// readFrontier takes what watchers, serializable reads and the GC rely on.
func (a *quietAudit) readFrontier(n *simNode) {
	f := n.core.Frontier
	// After a merge, the feeds may have come further for some keys of a range than for others.
	number := n.peers.audit.ticks / quietAuditTicks % n.w.keys()
	key := rangepb.Span{Start: keyAt(number), End: append(keyAt(number), 0)}
	a.add(quietClaim{n.index, "frontier", key, f.Taken(key), f.Complete(key.Start, key.End)})
	for _, d := range n.core.Router.Directory().All() {
		span := d.Span()
		taken := f.Taken(span)
		for _, resolved := range []int64{taken, taken - 1} {
			complete := max(f.CompleteAt(d.RangeId, resolved), f.CompleteFor(d.RangeId, span, resolved))
			a.add(quietClaim{n.index, "view of a replica", span, resolved, complete})
		}
	}
}

// readStoredCuts takes what a recovery would rely on, for the ranges that still have their stored epoch.
func (a *quietAudit) readStoredCuts(n *simNode) error {
	cuts, err := readStoredCuts(n.core.DB)
	if err != nil {
		return err
	}
	for _, q := range slices.Concat(cuts.current, cuts.ended) {
		if d := n.core.Router.Directory().ByID(q.rangeID); d != nil && d.Epoch == q.epoch {
			a.add(quietClaim{n.index, "stored cuts", d.Span(), q.after, q.upTo})
		}
	}
	return a.proofs.look(n, cuts)
}

// check judges the oldest claims, as far as the history reaches.
func (a *quietAudit) check(truth []history.Event) error {
	for len(a.open) > 0 && len(truth) > 0 && a.open[0].upTo <= truth[len(truth)-1].Kv.ModRevision {
		c := a.open[0]
		a.open = a.open[1:]
		first := sort.Search(len(truth), func(i int) bool { return truth[i].Kv.ModRevision > c.after })
		for _, e := range truth[first:] {
			if e.Kv.ModRevision > c.upTo {
				break
			}
			if c.span.Contains(e.Kv.Key) {
				return fmt.Errorf("by the %s of node %d, %v has no change above revision %d up to %d, but the history has %v (I2)", c.source, c.node, c.span, c.after, c.upTo, e)
			}
		}
	}
	return nil
}
