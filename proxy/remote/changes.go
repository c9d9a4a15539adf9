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
	return h.pauseIfLater(h.changes(pieces, from, upTo, false, func(mvcc.PendingSpan) bool { return true }, visit))
}

// changes is Changes without the pause, with previous versions if they are asked for. needs is watch.Scan.Needs.
func (h *History) changes(pieces []rangepb.Piece, from mvcc.Place, upTo int64, previous bool, needs func(mvcc.PendingSpan) bool, visit func(*mvcc.Event) error) error {
	sources, err := h.sourcesOf(pieces, from, upTo)
	if err != nil {
		return later(err)
	}
	if len(sources) == 0 {
		return nil
	}
	return h.merge([][]*source{sources}, &watch.Scan{
		UpTo: upTo, Needs: needs,
		Previous: func(int64) bool { return previous }, Stop: func(int64) bool { return false },
		Pick: func(mvcc.EventRow) bool { return true },
		Take: func(e mvcc.Event) error { return visit(&e) },
	})
}
