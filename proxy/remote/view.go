package remote

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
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
	v := &view{r: r, rev: rev, parts: make([]part, len(pieces)), counted: map[uint64]spanCount{}}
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
	// answered has the last answer to each countRequest. It is kept only in the invariants build.
	answered sync.Map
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
	at := &view{r: v.r, rev: rev, parts: v.parts, ctx: v.ctx, cancel: func() {}, counted: map[uint64]spanCount{}}
	if v.here != nil {
		var err error
		if at.here, err = v.here.At(rev); err != nil {
			return nil, err
		}
	}
	return at, nil
}

// from returns the parts that end after a key.
func (v *view) from(key []byte) []part {
	return v.parts[sort.Search(len(v.parts), func(i int) bool {
		end := v.parts[i].piece.End
		return len(end) == 0 || bytes.Compare(key, end) < 0
	}):]
}

// partOf returns the part that has a key, or nil.
func (v *view) partOf(key []byte) *part {
	if parts := v.from(key); len(parts) > 0 && parts[0].piece.Span().Contains(key) {
		return &parts[0]
	}
	return nil
}

// over returns copies of the parts that have keys of a span, each cut down to those keys.
func (v *view) over(span rangepb.Span) (parts []part) {
	for _, p := range v.from(span.Start) {
		if span.IsEmpty() || !p.piece.Span().Overlaps(span) {
			break
		}
		clip := p.piece.Span().Clip(span)
		p.piece.Start, p.piece.End = clip.Start, clip.End
		parts = append(parts, p)
	}
	return parts
}

// Get implements mvcc.View.
func (v *view) Get(key []byte) (*mvccpb.KeyValue, error) {
	if kv, ok := v.points[string(key)]; ok {
		return copyOf(kv), nil
	}
	p := v.partOf(key)
	if p == nil {
		return nil, fmt.Errorf("remote: read of %q, which is in none of %d pieces", key, len(v.parts)) // a fault of the caller
	}
	if p.local {
		return v.here.Get(key)
	}
	b := pointBatch{piece: &p.piece, revision: v.rev, keysOnly: v.headsOnly, keys: [][]byte{key}}
	if _, err := b.read(v.ctx, v.r); err != nil {
		return nil, err
	}
	return b.versions[0], nil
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
	importmark.SetSource(own, importmark.SourceOf(kv))
	return own
}

// Count implements mvcc.View.
func (v *view) Count(start, end []byte) (n int64, err error) {
	var remote []rangepb.Piece
	parts := v.over(rangepb.Span{Start: start, End: end})
	for _, p := range parts {
		if !p.local {
			remote = append(remote, p.piece)
			continue
		}
		keys, err := v.here.Count(p.piece.Start, p.piece.End)
		if err != nil {
			return 0, err
		}
		n += keys
	}
	counts := make([]int64, len(remote))
	err = v.r.parallel(len(remote), aheadCounts, func(i int) (err error) {
		counts[i], err = v.countRemote(&remote[i])
		return err
	})
	if err != nil {
		return 0, err
	}
	for i, p := range remote {
		if invariants.Enabled {
			v.verifyCount(p.Span(), counts[i])
		}
		if n += counts[i]; len(parts) > 1 {
			v.counted[p.RangeID] = spanCount{rangepb.Span{Start: bytes.Clone(p.Start), End: bytes.Clone(p.End)}, counts[i]}
		}
	}
	return n, nil
}

// countRemote returns the number of keys in a piece on another node.
func (v *view) countRemote(p *rangepb.Piece) (int64, error) {
	if c, ok := v.counted[p.RangeID]; ok && c.span.Equal(p.Span()) {
		return c.keys, nil
	}
	out, err := v.r.read(v.ctx, p, v.rev, v.r.cfg.ChunkBytes, &rangepb.ReadOp{Span: &rangepb.KeySpan{Start: p.Start, End: p.End}, Count: true})
	if err != nil {
		return 0, err
	}
	keys := max(out.Results[0].GetCount(), 0)
	if invariants.Enabled {
		v.answered.Store(countRequest{v.rev, string(p.Start), string(p.End)}, keys)
	}
	return keys, nil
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
