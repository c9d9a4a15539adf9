package host

import (
	"fmt"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// Events reads events of pieces, which are in key order and apart, from the revision index
// of this node: see mvcc.Store.ReadEvents. Each piece has resolved what it must, under the
// checks of View.
func (h *Host) Events(pieces []rangepb.Piece, from mvcc.Place, upTo int64, limit mvcc.EventsLimit, pause func() error) (mvcc.EventsPart, error) {
	var part mvcc.EventsPart
	err := h.Readers.Steady(pieces, func() (err error) {
		part, err = h.cfg.MVCC.ReadEvents(accessesOf(pieces), from, upTo, limit, pause)
		if err == nil {
			err = h.Readers.Check(pieces...) // the index is a hint for keys that are not of this node any more
		}
		return guard{h, pieces}.checkEvents(err)
	}, nil)
	return part, h.viewError(pieces, err)
}

// Replica returns the span of a range's replica and a revision that it has resolved, if it can be read.
func (h *Host) Replica(rangeID uint64) (span rangepb.Span, resolved int64, err error) {
	// What is resolved first, the span then: a split makes the span smaller, and the
	// smaller one has all that the larger had.
	resolved, ok := h.Readers.Resolved(rangeID)
	d := h.Readers.Descriptor(rangeID)
	if !ok || d == nil {
		return span, 0, &rangepb.Error{Kind: rangepb.Unresolved, RangeID: rangeID}
	}
	return d.Span(), resolved, h.errorOf(rangeID, h.Readers.Check(rangepb.Piece{RangeID: rangeID, Start: d.Start, End: d.Span().End}))
}

// PendingOf returns the deletions of keys of a range whose events the history does not
// have yet.
func (h *Host) PendingOf(rangeID uint64) ([]mvcc.PendingSpan, error) {
	d := h.Readers.Descriptor(rangeID)
	if d == nil {
		return nil, fmt.Errorf("%w: range %d", replica.ErrNoReplica, rangeID)
	}
	return h.cfg.MVCC.PendingIn(d.Start, d.End), nil
}
