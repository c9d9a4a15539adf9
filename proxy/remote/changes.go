package remote

import (
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Changes visits the events of pieces from a place up to a revision, in order, and holds one part
// of each node in memory. Every piece must name what a read at upTo would resolve. Unlike a watcher,
// it needs no feed. After watch.ErrLater, call it again with fresh pieces and the next place.
func (h *History) Changes(pieces []rangepb.Piece, from mvcc.Place, upTo int64, visit func(*mvcc.Event) error) error {
	sources, err := h.sourcesOf(pieces, from.Revision-1)
	if err != nil {
		return h.later(err)
	}
	for _, s := range sources {
		s.next = from
	}
	for {
		var first *source
		for _, s := range sources {
			for len(s.events) == 0 && s.next.Revision <= upTo {
				if err := h.read(s, upTo, everyDeletion); err != nil {
					return err
				}
			}
			if len(s.events) > 0 && (first == nil || comparePlaces(s.head(), first.head()) < 0) {
				first = s
			}
		}
		if first == nil {
			return nil
		}
		if err := visit(&first.events[0]); err != nil {
			return err
		}
		first.events = first.events[1:]
	}
}
