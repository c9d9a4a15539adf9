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

// FeedChunk reads the next chunk of a range's feed from the revision index. Skipped: it
// has no events, for there are more than limit or some are forgotten, and whoever wants
// them reads the history. After -1 begins at what is resolved, and skips all before.
func (h *Host) FeedChunk(rangeID uint64, after int64, limit mvcc.EventsLimit) (chunk rangepb.FeedChunk, events []mvcc.Event, skipped bool, err error) {
	err = h.Readers.Steady(nil, func() (err error) {
		chunk, events, skipped, err = h.History.chunk(rangeID, after, limit)
		return err
	}, nil)
	return chunk, events, skipped, h.errorOf(rangeID, err)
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
