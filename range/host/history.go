package host

import (
	"errors"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/replica"
)

// This file reads what was in the ranges of the node before, for those who do not ask
// range by range: watchers. The engine alone would not tell them that a range is not here,
// or not whole: a snapshot is being put in its place, or in that of the range which it was
// split from.

// PickEvents is mvcc.Store.PickEventsOf. If some of them are not here now, it
// is a *rangepb.Error that says Unresolved, and nothing was picked.
func (h *Host) PickEvents(spans []rangepb.Span, after, upTo int64, previous func(revision int64) bool, pick func(mvcc.EventRow) (want, more bool), fn func(mvcc.Event) error) error {
	replacements := h.Readers.Replacements()
	if !h.Readers.Have(spans) {
		return errNotHere
	}
	// The walk has a view of the engine of its own, which does not change under it. It is
	// open when the first row comes.
	opened, replaced := false, false
	needed := make([]mvcc.Access, len(spans))
	for i, s := range spans {
		needed[i] = mvcc.Access{Start: s.Start, End: s.End}
	}
	err := h.cfg.MVCC.PickEventsOf(needed, after, upTo, previous, func(row mvcc.EventRow) (want, more bool) {
		if !opened {
			if opened, replaced = true, h.Readers.Replacements() != replacements; replaced {
				return false, false
			}
		}
		return pick(row)
	}, fn)
	if replaced || !opened && h.Readers.Replacements() != replacements {
		return errNotHere
	}
	if errors.Is(err, mvcc.ErrReindexing) {
		return ErrorOf(0, err)
	}
	return h.historyError(err)
}

// Previous returns the version of a key at a revision. Errors are as of PickEvents.
func (h *Host) Previous(key []byte, rev int64) (kv *mvccpb.KeyValue, err error) {
	one := []rangepb.Span{{Start: key, End: append(key[:len(key):len(key)], 0)}}
	err = h.Readers.Steady(nil, func() (err error) {
		if !h.Readers.Have(one) {
			return errNotHere
		}
		if kv, err = h.cfg.MVCC.PrevKV(key, rev+1); err != nil {
			err = h.historyError(&mvcc.KeyError{Key: key, Err: err})
		}
		return err
	}, nil)
	return kv, err
}

// historyError is what becomes of an error of reading events. Damage of a key's data stops the
// replica that has the key. Damage of the revision index belongs to no range: err is returned
// as it is, as for a range that no other node has.
func (h *Host) historyError(err error) error {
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
