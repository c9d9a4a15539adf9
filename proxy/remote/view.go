package remote

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
	"github.com/hawser-kv/hawser/proto/wire"
)

// View opens a view at rev over the pieces. Pieces of ranges of this node alone are read
// in one view of its engine, and nothing else is involved. Of the others nothing is held
// anywhere: each message names revision, epoch, span and what must be resolved, so the
// answers are those of one state, from whatever replicas, and may be asked for again.
//
// A view at Newest is for pieces that are latched: nothing changes in them. Where the local replica
// is behind the latch, others are read. In a busy range it would be behind every new latch, too.
//
// A piece that names nothing to resolve is of a serializable read, whose revision is complete by
// the feeds. The replica that is read may be another one, and must have all that they brought.
func (r *Ranges) View(rev int64, pieces []rangepb.Piece) (mvcc.OpenView, error) {
	v, err := r.view(rev, pieces, func(p *rangepb.Piece) bool { return r.IsHere(p.RangeID) })
	if rev != newest || r.shared.Load() == 0 || !isKind(err, rangepb.Unresolved) {
		return v, err
	}
	return r.view(rev, pieces, func(p *rangepb.Piece) bool {
		return r.IsHere(p.RangeID) && (r.only(p.RangeID) || r.cfg.Local.Check([]rangepb.Piece{*p}) == nil)
	})
}

// view opens a view that reads the pieces from this node for which isLocal is true.
func (r *Ranges) view(rev int64, pieces []rangepb.Piece, isLocal func(*rangepb.Piece) bool) (mvcc.OpenView, error) {
	local := 0
	for i := range pieces {
		if isLocal(&pieces[i]) {
			local++
		}
	}
	if local == len(pieces) && r.cfg.Local != nil {
		return r.cfg.Local.View(rev, pieces)
	}
	v := &view{r: r, rev: rev, parts: make([]part, len(pieces))}
	here := make([]rangepb.Piece, 0, local)
	for i, p := range pieces {
		if v.parts[i] = (part{piece: p, local: isLocal(&pieces[i])}); v.parts[i].local {
			here = append(here, p)
		} else if p.Resolve == 0 && rev != newest {
			v.parts[i].piece.Resolve = min(rev, r.watch.Taken(p.Span()))
		}
	}
	if !slices.IsSortedFunc(pieces, func(a, b rangepb.Piece) int { return bytes.Compare(a.Start, b.Start) }) {
		panic(fmt.Sprintf("remote: pieces are not in the order of keys: %v", pieces))
	}
	if len(here) > 0 {
		open, err := r.cfg.Local.View(rev, here)
		if err != nil {
			return nil, err
		}
		v.here, v.open = open, open
	}
	v.ctx, v.cancel = context.WithCancel(r.ctx)
	return v, nil
}

// view is a state of the keyspace at a revision, of which some pieces are elsewhere. For
// one goroutine.
type view struct {
	r     *Ranges
	rev   int64
	parts []part // in key order
	// here has the pieces of this node, nil if there are none.
	here mvcc.View
	open mvcc.OpenView
	// ctx ends what is asked for when the view is closed.
	ctx    context.Context
	cancel context.CancelFunc
	// points are keys that were asked for beforehand: nil for one that does not live.
	points map[string]*mvccpb.KeyValue
	// headsOnly: the reader looks at no value of a single key.
	headsOnly bool
	// counted has the last count of each range elsewhere. A wide delete counts its whole span and then
	// each range again, which must not cost a round trip for each.
	counted map[uint64]spanCount
	// answered is kept only in the invariants build.
	answered answeredCounts
}

type spanCount struct {
	span rangepb.Span
	keys int64
}

type part struct {
	piece rangepb.Piece
	local bool
}

// Bounds of what is asked for at once.
const (
	// aheadParts are the pieces whose first rows are asked for before they are needed.
	aheadParts = 4
	// aheadSmallParts is aheadParts after pieces of at most smallBytes. Only so much is asked of
	// the additional ones.
	aheadSmallParts = 64
	smallBytes      = 64 << 10
	// aheadCounts are the pieces that are counted at once.
	aheadCounts = 128
	// pointsAtOnce of a piece in one message.
	pointsAtOnce = 256
)

// Revision implements mvcc.View.
func (v *view) Revision() int64 { return v.rev }

// Close implements mvcc.OpenView.
func (v *view) Close() error {
	v.cancel()
	if v.open == nil {
		return nil
	}
	return v.open.Close()
}

// At implements mvcc.View. What is elsewhere says that the revision is forgotten when it
// is read.
func (v *view) At(rev int64) (mvcc.View, error) {
	if rev > v.rev {
		panic(fmt.Sprintf("remote: state at %d from a view of %d", rev, v.rev))
	}
	at := &view{r: v.r, rev: rev, parts: v.parts, ctx: v.ctx, cancel: func() {}}
	if v.here != nil {
		var err error
		if at.here, err = v.here.At(rev); err != nil {
			return nil, err
		}
	}
	return at, nil
}

// over returns the parts that have keys of a span.
func (v *view) over(span rangepb.Span) []part {
	from := sort.Search(len(v.parts), func(i int) bool {
		end := v.parts[i].piece.End
		return len(end) == 0 || bytes.Compare(span.Start, end) < 0
	})
	to := from
	for to < len(v.parts) && v.parts[to].piece.Span().Overlaps(span) {
		to++
	}
	return v.parts[from:to]
}

// Get implements mvcc.View.
func (v *view) Get(key []byte) (*mvccpb.KeyValue, error) {
	if kv, ok := v.points[string(key)]; ok {
		return copyOf(kv), nil
	}
	span := pointOf(key)
	parts := v.over(rangepb.Span{Start: span.Start, End: span.End})
	if len(parts) == 0 {
		return nil, fmt.Errorf("remote: read of %q, which is in none of %d pieces", key, len(v.parts)) // a fault of the caller
	}
	if parts[0].local {
		return v.here.Get(key)
	}
	out, err := v.r.read(v.ctx, &parts[0].piece, v.rev, []*rangepb.ReadOp{{Span: span, KeysOnly: v.headsOnly}})
	if err != nil {
		return nil, err
	}
	rows, err := rowsOf(out.Results[0], rangepb.Span{Start: span.Start, End: span.End})
	if err != nil {
		return nil, failed(rangepb.Unresolved, parts[0].piece.RangeID, err)
	}
	if len(rows) == 0 {
		return nil, nil
	}
	return rows[0], nil
}

// copyOf: who gets a key-value may change its fields.
func copyOf(kv *mvccpb.KeyValue) *mvccpb.KeyValue {
	if kv == nil {
		return nil
	}
	own := &mvccpb.KeyValue{
		Key: kv.Key, Value: kv.Value, CreateRevision: kv.CreateRevision, ModRevision: kv.ModRevision,
		Version: kv.Version, Lease: kv.Lease,
	}
	wire.SetSource(own, wire.SourceOf(kv))
	return own
}

// Count implements mvcc.View.
func (v *view) Count(start, end []byte) (int64, error) {
	span := rangepb.Span{Start: start, End: end}
	if span.IsEmpty() {
		return 0, nil
	}
	parts := v.over(span)
	counts := make([]int64, len(parts))
	for i, p := range parts { // the view of this node is for one goroutine
		if p.local {
			clip := p.piece.Span().Clip(span)
			n, err := v.here.Count(clip.Start, clip.End)
			if err != nil {
				return 0, err
			}
			counts[i] = n
		}
	}
	err := v.r.parallel(len(parts), aheadCounts, func(i int) error {
		p := &parts[i]
		if p.local {
			return nil
		}
		clip := p.piece.Span().Clip(span)
		if c, ok := v.counted[p.piece.RangeID]; ok && c.span.Covers(clip) && clip.Covers(c.span) {
			counts[i] = c.keys
			return nil
		}
		out, err := v.r.read(v.ctx, &p.piece, v.rev, []*rangepb.ReadOp{{Span: &rangepb.KeySpan{Start: clip.Start, End: clip.End}, Count: true}})
		if err != nil {
			return err
		}
		counts[i] = max(out.Results[0].GetCount(), 0)
		if invariants.Enabled {
			v.answered.note(v.rev, clip, counts[i])
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	if invariants.Enabled {
		v.verifyCounts(parts, span, counts)
	}
	var n int64
	for i, c := range counts {
		if n += c; len(parts) > 1 && !parts[i].local {
			v.remember(&parts[i].piece, span, c)
		}
	}
	return n, nil
}

// remember keeps the count of a piece's part of a span.
func (v *view) remember(p *rangepb.Piece, span rangepb.Span, keys int64) {
	if v.counted == nil {
		v.counted = map[uint64]spanCount{}
	}
	clip := p.Span().Clip(span)
	v.counted[p.RangeID] = spanCount{rangepb.Span{Start: bytes.Clone(clip.Start), End: bytes.Clone(clip.End)}, keys}
}

// rowsOf returns the rows of a result: they are in its order and lie in the span, or it is malformed.
func rowsOf(res *rangepb.ReadResult, span rangepb.Span) ([]*mvccpb.KeyValue, error) {
	rows, err := rangewire.DecodeRows(res.GetRows())
	if err != nil {
		return nil, err
	}
	order := -1
	if res.GetDescending() {
		order = 1
	}
	for i, kv := range rows {
		if !span.Contains(kv.Key) || i > 0 && bytes.Compare(rows[i-1].Key, kv.Key) != order {
			return nil, fmt.Errorf("%w: row %q among those of %v", rangewire.ErrMalformed, kv.Key, span)
		}
	}
	return rows, nil
}

func pointOf(key []byte) *rangepb.KeySpan {
	b := make([]byte, len(key)+1)
	copy(b, key)
	return &rangepb.KeySpan{Start: b[:len(key):len(key)], End: b}
}

// parallel calls do for each of n, at most some at once, and returns the errors. After an error
// it starts no further call.
func (r *Ranges) parallel(n, some int, do func(i int) error) error {
	if n == 1 {
		return do(0)
	}
	errs := make([]error, n)
	free := make(chan struct{}, some)
	var failed atomic.Bool
	for i := 0; i < n && !failed.Load(); i++ {
		free <- struct{}{}
		r.readAside(func() {
			if errs[i] = do(i); errs[i] != nil {
				failed.Store(true)
			}
			<-free
		})
	}
	for range some {
		free <- struct{}{}
	}
	return errors.Join(errs...)
}

// readAside runs a part of a read beside its caller, who waits for it in the end.
func (r *Ranges) readAside(f func()) {
	if r.cfg.Sequential {
		f()
		return
	}
	go f()
}
