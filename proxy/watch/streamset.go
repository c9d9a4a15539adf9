package watch

import (
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// streamSet has the open streams, and the spans that they may not watch. Hub.mu guards it.
type streamSet struct {
	// open has the streams by number. opened is the last number.
	open   map[int64]*Stream
	opened int64
	// damaged are the spans that are not served.
	damaged []rangepb.Span
	// recoveries are those of the newest cut, or nil.
	recoveries *placementpb.Recoveries
}

// add gives a new stream its number.
func (ss *streamSet) add(s *Stream) {
	ss.opened++
	s.number = ss.opened
	ss.open[s.number] = s
}

func (ss *streamSet) remove(s *Stream) { delete(ss.open, s.number) }

// damage stops serving a span, and fails the streams that watch some of it.
func (ss *streamSet) damage(span rangepb.Span) {
	ss.damaged = append(ss.damaged, span)
	for _, number := range slices.Sorted(maps.Keys(ss.open)) {
		for _, w := range ss.open[number].watchers {
			if span.Overlaps(w.span()) {
				w.stream.fail(ErrDamaged)
			}
		}
	}
}

// isDamaged says whether [start, end) has keys that are not served.
func (ss *streamSet) isDamaged(start, end []byte) bool {
	return slices.ContainsFunc(ss.damaged, rangepb.Span{Start: start, End: end}.Overlaps)
}
