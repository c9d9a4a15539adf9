package host

import (
	"bytes"
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// rowCostBytes is the size that takes as long to check as a row does by itself.
	rowCostBytes = 256
	// rowsPerPause are measured between two pauses.
	rowsPerPause = 256
)

// PartEnd returns the key before which a piece has about maxBytes of versions, or the piece's end.
// It reads hardly any values.
func (h *Host) PartEnd(p rangepb.Piece, maxBytes int, pause func()) (end []byte, err error) {
	pieces := []rangepb.Piece{p}
	if err := h.Check(pieces); err != nil {
		return nil, err
	}
	lower, upper := mvcc.VersionSpan(p.Start, p.End)
	it, err := h.cfg.DB.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper, SkipPoint: mvcc.IsHeadKey})
	if err != nil {
		return nil, err
	}
	defer func() { err = guard{h, pieces}.check(p.Start, errors.Join(err, it.Close())) }()
	for ok, rows := it.First(), 1; ok; ok, rows = it.Next(), rows+1 {
		value := it.LazyValue()
		if maxBytes -= rowCostBytes + len(it.Key()) + value.Len(); maxBytes <= 0 {
			var v mvcc.Version
			row, err := it.ValueAndErr()
			if err == nil {
				err = v.DecodeRow(it.Key(), row)
			}
			return append(bytes.Clone(v.Key), 0), err
		}
		if rows%rowsPerPause == 0 {
			pause()
		}
	}
	return p.End, nil
}

// ScrubStep is mvcc.Scrubber.Step for a piece of a replica. Unreadable versions stop
// the replica.
func (h *Host) ScrubStep(p rangepb.Piece, complete int64, pause func() error) (next []byte, found int, err error) {
	pieces := []rangepb.Piece{p}
	if err := h.Check(pieces); err != nil {
		return nil, 0, err
	}
	next, found, err = h.cfg.MVCC.Scrubber.Step(p.Start, p.End, complete, pause)
	if of := new(mvcc.KeyError); errors.As(err, &of) {
		err = guard{h, pieces}.check(of.Key, err)
	}
	return next, found, err
}
