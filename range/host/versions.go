package host

import (
	"errors"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// PinVersions pins the versions of pieces in the local engine; see mvcc.Store.PinAbove. The
// pieces are in key order, and may have floors of their own.
func (h *Host) PinVersions(rev, compacted int64, pieces []rangepb.Piece) (pinned mvcc.PinnedVersions, err error) {
	var floored []mvcc.ThresholdSpan
	for _, p := range pieces {
		if p.Floor > max(compacted, 0) {
			floored = append(floored, mvcc.ThresholdSpan{Start: p.Start, End: p.End, Revision: p.Floor})
		}
	}
	return h.pinAbove(rev, mvcc.ThresholdsOf(floored, compacted), pieces)
}

// pinAbove is PinVersions with a floor for each key.
func (h *Host) pinAbove(rev int64, floors mvcc.Thresholds, pieces []rangepb.Piece) (pinned mvcc.PinnedVersions, err error) {
	var failed error
	err = h.Readers.Steady(pieces, func() error {
		pinned, failed = h.cfg.MVCC.PinAbove(accessesOf(pieces), rev, floors)
		return failed
	}, func() error {
		if failed != nil {
			return nil
		}
		return pinned.Close()
	})
	if errors.Is(err, mvcc.ErrPending) {
		h.awaitDeletions(rev)
	}
	if err != nil {
		return nil, h.viewError(pieces, err)
	}
	return pinned, nil
}

// accessesOf returns the spans of pieces as mvcc takes them.
func accessesOf(pieces []rangepb.Piece) []mvcc.Access {
	spans := make([]mvcc.Access, len(pieces))
	for i, p := range pieces {
		spans[i] = mvcc.Access{Start: p.Start, End: p.End}
	}
	return spans
}
