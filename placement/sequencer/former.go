package sequencer

import (
	"github.com/hawser-kv/hawser/placement/lease"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// formerRange is what lease pairs need of a range that was merged away.
type formerRange struct {
	desc *rangepb.RangeDescriptor
	ends []meta.FormerEnd
}

// spanOf returns the keys that a lease pair stands for.
func (g *leasing) spanOf(p lease.Pair) rangepb.Span {
	if x := g.directory.get(p.RangeID); x != nil {
		return meta.SpanAt(x.desc, x.ends, p.Epoch)
	}
	f := g.former[p.RangeID]
	return meta.SpanAt(f.desc, f.ends, p.Epoch)
}

// recorded reports whether a lease has a pair for all keys of the range. A pair from before a
// merge may stand for only some of them.
func (x *ledger) recorded(l *lease.Lease) bool {
	for _, p := range l.Pairs() {
		if p.RangeID == x.id && (p.Epoch == x.desc.Epoch || meta.SpanAt(x.desc, x.ends, p.Epoch).Covers(x.desc.Span())) {
			return true
		}
	}
	return false
}
