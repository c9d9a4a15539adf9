package remote

import (
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// Changes visits the events of pieces from a place up to a revision, in order, and holds one part
// of each node in memory. Every piece must name what a read at upTo would resolve. Unlike a watcher,
// it needs no feed. After watch.ErrLater, call it again with fresh pieces and the next place.
func (h *History) Changes(pieces []rangepb.Piece, from mvcc.Place, upTo int64, visit func(*mvcc.Event) error) error {
	sources, err := h.sourcesOf(pieces, from.Revision-1)
	if err != nil {
		return h.pauseIfLater(later(err))
	}
	for _, s := range sources {
		s.next = from
	}
	return h.pauseIfLater(h.merge(sources, &watch.Scan{
		UpTo: upTo, Needs: func(mvcc.PendingSpan) bool { return true },
		Previous: func() bool { return false }, Stop: func(int64) bool { return false },
		Pick: func(mvcc.EventRow) (want, more bool) { return true, true },
		Take: func(e mvcc.Event) error { return visit(&e) },
	}))
}
