package sequencer

import (
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// spanOf returns the keys that a lease pair stands for.
func (g *leasing) spanOf(p meta.LeasePair) rangepb.Span {
	if x := g.directory.get(p.RangeID); x != nil {
		return meta.SpanAt(x.desc, x.ends, p.Epoch)
	}
	f := g.former[p.RangeID]
	return meta.SpanAt(f.Desc, f.Ends, p.Epoch)
}

// mergedAway remembers the spans of a range that has left the directory, because pairs may still name it.
func (g *leasing) mergedAway(x *ledger) {
	g.former[x.id] = &meta.Range{Desc: x.desc, Ends: x.ends}
}

// record gives a lease a pair for all keys of the range, and reports whether it had none. A pair from before a
// merge may stand for only some of them.
func (x *ledger) record(l *Lease) (added bool) {
	for _, p := range l.pairs {
		if p.RangeID == x.id && (p.Epoch == x.desc.Epoch || meta.SpanAt(x.desc, x.ends, p.Epoch).Covers(x.desc.Span())) {
			return false
		}
	}
	l.Record(x.id, x.desc.Epoch)
	return true
}
