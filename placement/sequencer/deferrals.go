package sequencer

import (
	"maps"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// deferralTimeouts is for how many election timeouts a deferral lasts unless it is renewed.
const deferralTimeouts = 3

// deferrals are the spans in which no split or merge begins, because one has made a write start
// over (R11). They only save work, so they are kept in memory, and a lost message does no harm.
type deferrals struct {
	// electionTicks is the election timeout.
	electionTicks int

	spans map[deferralID]deferral
	// now counts ticks.
	now int
}

type deferralID struct{ node, write uint64 }

type deferral struct {
	span  rangepb.Span
	until int
}

// receive begins, renews or ends a deferral.
func (d *deferrals) receive(n *node, m *placementpb.Deferral) {
	if id := (deferralID{n.id, m.Id}); m.Over {
		delete(d.spans, id)
	} else {
		d.spans[id] = deferral{rangepb.Span{Start: m.Start, End: m.End}, d.now + deferralTimeouts*d.electionTicks}
	}
}

func (d *deferrals) tick() {
	d.now++
	maps.DeleteFunc(d.spans, func(_ deferralID, e deferral) bool { return e.until <= d.now })
}

// cover reports whether a range must keep its span for now.
func (d *deferrals) cover(x *ledger) bool {
	for _, e := range d.spans { // in any order: one is enough
		if e.span.Overlaps(x.desc.Span()) {
			return true
		}
	}
	return false
}
