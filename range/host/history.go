package host

import (
	"errors"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/replica"
)

// History is what was in the ranges of the node before, as those read it who do not ask
// range by range: watchers. The engine alone would not tell them that a range is not here,
// or not whole: a snapshot is being put in its place, or in that of the range which it was
// split from.
type History struct{ h *Host }

// PickEvents is mvcc.Store.PickEventsOf. If some of them are not here now, it
// is a *rangepb.Error that says Unresolved, and nothing was picked.
func (x History) PickEvents(spans []rangepb.Span, after, upTo int64, pick func(mvcc.EventRow) (want, more bool), fn func(mvcc.Event) error) error {
	replacements := x.h.Readers.Replacements()
	if !x.h.Readers.Have(spans) {
		return errNotHere
	}
	// The walk has a view of the engine of its own, which does not change under it. It is
	// open when the first row comes.
	opened, replaced := false, false
	needed := make([]mvcc.Access, len(spans))
	for i, s := range spans {
		needed[i] = mvcc.Access{Start: s.Start, End: s.End}
	}
	err := x.h.cfg.MVCC.PickEventsOf(needed, after, upTo, func(row mvcc.EventRow) (want, more bool) {
		if !opened {
			if opened, replaced = true, x.h.Readers.Replacements() != replacements; replaced {
				return false, false
			}
		}
		return pick(row)
	}, fn)
	if replaced || !opened && x.h.Readers.Replacements() != replacements {
		return errNotHere
	}
	if errors.Is(err, mvcc.ErrReindexing) {
		return ErrorOf(0, err)
	}
	return x.failed(err)
}

// Previous returns the version of a key at a revision. Errors are as of PickEvents.
func (x History) Previous(key []byte, rev int64) (kv *mvccpb.KeyValue, err error) {
	one := []rangepb.Span{{Start: key, End: append(key[:len(key):len(key)], 0)}}
	err = x.h.Readers.Steady(nil, func() (err error) {
		if !x.h.Readers.Have(one) {
			return errNotHere
		}
		if kv, err = x.h.cfg.MVCC.PrevKV(key, rev+1); err != nil {
			err = x.failed(&mvcc.KeyError{Key: key, Err: err})
		}
		return err
	}, nil)
	return kv, err
}

// failed is what becomes of an error of reading events. Damage of a key's data stops the
// replica that has the key. Damage of the revision index belongs to no range: err is returned
// as it is, as for a range that no other node has.
func (x History) failed(err error) error {
	h := x.h
	var of *mvcc.KeyError
	if err == nil || !engine.IsDamage(err) || !errors.As(err, &of) {
		return err
	}
	for id, span := range h.Readers.Spans() { // in any order: one has it
		if span.Contains(of.Key) && h.cfg.Elsewhere(id) {
			h.damaged(id, err)
			return h.errorOf(id, &rangepb.Error{Kind: rangepb.Corrupt, RangeID: id, Err: err})
		}
	}
	return err
}

// errNotHere: a part of the data is not on this node, for now or for ever.
var errNotHere = &rangepb.Error{Kind: rangepb.Unresolved, Err: replica.ErrNoReplica}

// chunk is Host.FeedChunk while nothing is replaced.
func (x History) chunk(rangeID uint64, after int64, limit mvcc.EventsLimit) (chunk rangepb.FeedChunk, events []mvcc.Event, skipped bool, err error) {
	h := x.h
	// What is resolved first, the span then: a split makes the span smaller, and the
	// smaller one has all that the larger had.
	resolved, _ := h.Readers.Resolved(rangeID)
	d := h.Readers.Descriptor(rangeID)
	if d == nil {
		return chunk, nil, false, &rangepb.Error{Kind: rangepb.Unresolved, RangeID: rangeID}
	}
	piece := []rangepb.Piece{{RangeID: rangeID, Start: d.Start, End: d.Span().End}}
	if err := h.Readers.Check(piece...); err != nil { // it may have failed
		return chunk, nil, false, err
	}
	chunk = rangepb.FeedChunk{RangeID: rangeID, Span: d.Span(), After: after, UpTo: resolved}
	skip := func() (rangepb.FeedChunk, []mvcc.Event, bool, error) {
		chunk.After = max(after, 0)
		return chunk, nil, true, nil
	}
	switch {
	case after < 0 || resolved-after > int64(limit.Rows):
		return skip()
	case resolved <= after:
		chunk.UpTo = after
		return chunk, nil, false, nil
	}
	part, err := h.cfg.MVCC.FeedEvents(chunk.Span.Start, chunk.Span.End, after, resolved, limit)
	switch {
	case errors.Is(err, mvcc.ErrLargeRevision), errors.Is(err, mvcc.ErrCompacted), errors.Is(err, mvcc.ErrReindexing):
		return skip()
	case err != nil:
		return chunk, nil, false, guard{h, piece}.checkEvents(err)
	}
	chunk.UpTo = part.UpTo()
	return chunk, part.Events, false, nil
}
