package host

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"sort"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/replica"
)

// View opens a view of the local engine.
func (h *Host) View(rev int64, pieces []rangepb.Piece) (mvcc.OpenView, error) {
	v, err := h.Readers.View(rev, pieces...)
	if err != nil {
		return nil, h.viewError(pieces, err)
	}
	view := &guardedView{View: v, guard: guard{h, pieces}, opened: v}
	if h.cfg.Measures != nil {
		view.began = time.Now()
	}
	return view, nil
}

// HashVersions gives hasher the versions of the pieces in the local engine.
func (h *Host) HashVersions(rev, compacted int64, pieces []rangepb.Piece, hasher *mvcc.Hasher) error {
	return h.viewError(pieces, h.Readers.Steady(pieces, func() error {
		for _, p := range pieces {
			if err := h.cfg.MVCC.HashVersions(p.Start, p.End, rev, compacted, hasher); err != nil {
				return h.hashError(rev, p.Start, pieces, err)
			}
		}
		return nil
	}, func() error {
		return replica.ErrNotResolved // what the hasher has cannot be taken back
	}))
}

// HashEntries returns a part of what HashVersions gives to a hasher; see
// mvcc.Store.HashEntries.
func (h *Host) HashEntries(rev, compacted int64, piece rangepb.Piece, window mvcc.HashWindow, limit int, pause func() error) (entries []mvcc.HashEntry, next []byte, err error) {
	pieces := []rangepb.Piece{piece}
	err = h.Readers.Steady(pieces, func() (err error) {
		entries, next, err = h.cfg.MVCC.HashEntries(piece.Start, piece.End, rev, compacted, window, limit, pause)
		return h.hashError(rev, piece.Start, pieces, err)
	}, nil)
	return entries, next, h.viewError(pieces, err)
}

// hashError notes which revision is waited for, and guards the piece that begins at key.
func (h *Host) hashError(rev int64, key []byte, pieces []rangepb.Piece, err error) error {
	if errors.Is(err, mvcc.ErrPending) {
		h.awaitDeletions(rev)
	}
	return guard{h, pieces}.check(key, err)
}

// Check makes the checks of View alone (R5).
func (h *Host) Check(pieces []rangepb.Piece) error {
	return h.viewError(pieces, h.Readers.Check(pieces...))
}

// Resolved returns what the replica of a range has resolved; ok is false if there is none
// here.
func (h *Host) Resolved(rangeID uint64) (rev int64, ok bool) { return h.Readers.Resolved(rangeID) }

// HalfKey halves the piece by size: exactly if it is small, and otherwise by the node's statistics.
func (h *Host) HalfKey(p rangepb.Piece) ([]byte, error) {
	pieces := []rangepb.Piece{p}
	if err := h.Check(pieces); err != nil {
		return nil, err
	}
	key, err := h.cfg.MVCC.HalfKey(p.Start, p.End, func() ([]byte, error) { return h.cfg.HalfKey(p.Span()) })
	return key, h.viewError(pieces, guard{h, pieces}.check(p.Start, err))
}

// LeaseKeys returns keys of the piece that are attached to a lease in the newest state of
// the local engine, and where to go on; see mvcc.LeaseKeys.
func (h *Host) LeaseKeys(lease int64, p rangepb.Piece, limit int) (keys [][]byte, next []byte, err error) {
	pieces := []rangepb.Piece{p}
	err = h.Readers.Steady(pieces, func() (err error) {
		keys, next, err = mvcc.LeaseKeys(h.cfg.MVCC.Latest(), lease, p.Start, p.End, limit)
		return guard{h, pieces}.check(p.Start, err)
	}, nil)
	return keys, next, h.viewError(pieces, err)
}

// guard stops the replica whose data a read finds damaged: from then on the
// range answers that it is corrupt, until the node starts again.
type guard struct {
	h      *Host
	pieces []rangepb.Piece
}

// check turns the damage of the data at or behind key, a shortage, and that the data was
// replaced, into the range's error. Other errors pass.
func (g guard) check(key []byte, err error) error {
	if shortage.Is(err) || errors.Is(err, mvcc.ErrReplaced) {
		return g.h.viewError(g.pieces, err)
	}
	if err == nil || !engine.IsDamage(err) || len(g.pieces) == 0 {
		return err
	}
	at := g.rangeOf(key)
	g.h.damaged(at, err)
	return g.h.errorOf(at, &rangepb.Error{Kind: rangepb.Corrupt, RangeID: at, Err: err})
}

// checkEvents is check for who reads events: damage of the revision index stops no replica.
func (g guard) checkEvents(err error) error {
	if of, ok := errors.AsType[*mvcc.KeyError](err); ok {
		return g.check(of.Key, err)
	}
	if !engine.IsDamage(err) {
		return g.check(nil, err)
	}
	return &rangepb.Error{Kind: rangepb.Corrupt, RangeID: g.pieces[0].RangeID, Err: err}
}

// rangeOf returns the range of the pieces that has the key.
func (g guard) rangeOf(key []byte) uint64 {
	return g.pieces[g.pieceOf(key)].RangeID
}

// pieceOf returns the index of the last piece that starts at or before a key, or 0.
func (g guard) pieceOf(key []byte) int {
	return sort.Search(len(g.pieces)-1, func(i int) bool { return bytes.Compare(g.pieces[i+1].Start, key) > 0 })
}

// guardedView is a view that looks for damage in what it reads.
type guardedView struct {
	mvcc.View
	guard
	opened io.Closer
	// began is when it was opened, zero if nobody measures.
	began time.Time
}

func (v *guardedView) Close() error {
	if m := v.h.cfg.Measures; m != nil {
		took := time.Since(v.began) / time.Duration(max(len(v.pieces), 1))
		for _, p := range v.pieces {
			m.Read(p.RangeID, took)
		}
	}
	return v.opened.Close()
}

// returned counts a read at or behind key, and its bytes.
func (v *guardedView) returned(key []byte, size int) {
	if m := v.h.cfg.Measures; m != nil && len(v.pieces) > 0 {
		id := v.rangeOf(key)
		if size > 0 {
			m.ReadBytes(id, size)
		}
		v.h.cfg.ReadKey(id, key, size)
	}
}

func (v *guardedView) Get(key []byte) (*mvccpb.KeyValue, error) {
	kv, err := v.View.Get(key)
	v.returned(key, len(kv.GetKey())+len(kv.GetValue()))
	return kv, v.check(key, err)
}

// Head implements mvcc.View.
func (v *guardedView) Head(key []byte) (mvcc.Head, error) { return mvcc.HeadByGet(v, key) }

// Batch implements mvcc.View.
func (v *guardedView) Batch() mvcc.BatchReader { return mvcc.OneByOne{View: v} }

// Scan implements mvcc.View. In a scan that descends or jumps, the last row does not tell which range
// is corrupt, so such a scan reads one range at a time.
func (v *guardedView) Scan(start, end []byte, opt mvcc.ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) error {
	jumps := opt.Select != nil && opt.Select.Keys != nil
	if len(v.pieces) < 2 || !opt.Descending && !jumps {
		return v.scan(start, end, opt, fn)
	}
	span := rangepb.Span{Start: start, End: end}
	pieces := v.pieces[v.pieceOf(start):]
	if end != nil {
		pieces = pieces[:sort.Search(len(pieces), func(i int) bool { return bytes.Compare(pieces[i].Start, end) >= 0 })]
	}
	order := slices.All(pieces)
	if opt.Descending {
		order = slices.Backward(pieces)
	}
	more := true
	for _, p := range order {
		clip := p.Span().Clip(span)
		err := v.scan(clip.Start, clip.End, opt, func(kv *mvccpb.KeyValue) (_ bool, err error) {
			more, err = fn(kv)
			return more, err
		})
		if err != nil || !more {
			return err
		}
	}
	return nil
}

// scan attributes corruption to the range of the last row.
func (v *guardedView) scan(start, end []byte, opt mvcc.ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) error {
	at, size := start, 0
	err := v.View.Scan(start, end, opt, func(kv *mvccpb.KeyValue) (bool, error) {
		at = kv.Key
		size += len(kv.Key) + len(kv.Value)
		return fn(kv)
	})
	v.returned(start, size)
	return v.check(at, err)
}

func (v *guardedView) Count(start, end []byte) (int64, error) {
	n, err := v.View.Count(start, end)
	return n, v.check(start, err)
}

func (v *guardedView) At(rev int64) (mvcc.View, error) {
	other, err := v.View.At(rev)
	if err != nil {
		return nil, v.check(nil, err)
	}
	return &guardedView{View: other, guard: v.guard}, nil
}
