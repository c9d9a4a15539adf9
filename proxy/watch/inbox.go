package watch

import (
	"bytes"
	"slices"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// inbox takes the events that feeds bring. It is bounded, like the buffer: writers never wait for the hub.
type inbox struct {
	events       []arrival
	bytes, limit int
	// missing covers what was skipped, or dropped for lack of room.
	missing gap
	// omitted has what filters have left out, by range.
	omitted map[uint64]omission
}

type arrival struct {
	mvcc.Event
	remote bool
}

// add takes events. If there is no room, it leaves all that it has to history.
func (in *inbox) add(events []mvcc.Event, remote bool) {
	in.events = slices.Grow(in.events, len(events))
	for i := range events {
		in.bytes += sizeOf(&events[i])
		in.events = append(in.events, arrival{events[i], remote})
	}
	if in.bytes <= in.limit {
		return
	}
	for i := range in.events {
		in.missing.widen(rangepb.Span{}, in.events[i].Revision)
	}
	in.events, in.bytes = nil, 0
}

// gap is events of a span, up to a revision, that the hub does not get.
type gap struct {
	span rangepb.Span
	upTo int64
}

// widen makes the gap cover another one too.
func (g *gap) widen(s rangepb.Span, upTo int64) {
	if g.upTo == 0 || bytes.Compare(s.Start, g.span.Start) < 0 {
		g.span.Start = s.Start
	}
	if g.upTo == 0 || len(g.span.End) > 0 && endsAfter(s.End, g.span.End) {
		g.span.End = s.End
	}
	g.upTo = max(g.upTo, upTo)
}
