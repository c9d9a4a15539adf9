package router

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/google/btree"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Directory is an immutable picture of the ranges: they tile the keyspace. A
// change makes a new one, which shares with the old all that is the same, so it
// costs what changes, times the logarithm of the number of ranges.
type Directory struct {
	byStart *btree.BTreeG[entry[[]byte]]
	byID    *btree.BTreeG[entry[uint64]]
}

// entry is a range under its start key, or under its id. Both trees are changed while they are
// made and never after; a tree is cloned for one cut at a time, as btree
// demands, and read by anybody.
type entry[K any] struct {
	key  K
	desc *rangepb.RangeDescriptor
}

// directoryDegree makes nodes of a few cache lines.
const directoryDegree = 16

// NewDirectory returns the directory of the given descriptors, in any order. An
// error if they do not tile the keyspace.
func NewDirectory(ranges []*rangepb.RangeDescriptor) (*Directory, error) {
	if len(ranges) == 0 {
		return nil, errors.New("directory is empty")
	}
	none := &Directory{
		byStart: btree.NewG(directoryDegree, func(a, b entry[[]byte]) bool { return bytes.Compare(a.key, b.key) < 0 }),
		byID:    btree.NewG(directoryDegree, func(a, b entry[uint64]) bool { return a.key < b.key }),
	}
	d, err := none.with(ranges, nil)
	if err == nil && d.Len() != len(ranges) {
		return nil, errors.New("directory names a range twice")
	}
	return d, err
}

// checkAt verifies that there is no hole and no overlap around key: the range at or
// before it begins where the one before ends, and ends where the next begins.
func (d *Directory) checkAt(key []byte) error {
	var from []byte
	before := 0
	d.byStart.DescendLessOrEqual(entry[[]byte]{key: key}, func(e entry[[]byte]) bool {
		from, before = e.key, before+1
		return before < 2
	})
	// The neighbours bound what is checked. Where there is none, the keyspace does.
	var around []rangepb.Span
	var whole rangepb.Span
	for r := range d.from(from) {
		if around = append(around, r.Span()); len(around) > before {
			whole.End = r.End
			break
		}
	}
	if before == 2 {
		whole.Start = from
	}
	if before == 0 || !whole.Tiles(around...) {
		return fmt.Errorf("directory has a hole or an overlap at %q, among %v", key, around)
	}
	return nil
}

// Apply returns the directory after a cut (R6): the cut's own picture when it
// is the first of a subscription, else this one with the changes. It returns d
// itself when the cut changes no range.
func (d *Directory) Apply(cut *placementpb.Cut) (*Directory, error) {
	if cut.First {
		return NewDirectory(cut.Descriptors)
	}
	if len(cut.Descriptors) == 0 && len(cut.Removed) == 0 {
		return d, nil
	}
	if d == nil {
		return nil, fmt.Errorf("directory: a change came before the first cut")
	}
	return d.with(cut.Descriptors, cut.Removed)
}

// with returns the directory with some ranges changed and some removed. What did
// not change tiles, so it is enough to look where something did.
func (d *Directory) with(changed []*rangepb.RangeDescriptor, removed []uint64) (*Directory, error) {
	n := &Directory{byStart: d.byStart.Clone(), byID: d.byID.Clone()}
	var touched [][]byte
	vacate := func(id uint64) {
		if old := d.ByID(id); old != nil {
			n.byStart.Delete(entry[[]byte]{key: old.Start})
			touched = append(touched, old.Start)
		}
	}
	for _, c := range changed {
		vacate(c.RangeId)
		n.byID.ReplaceOrInsert(entry[uint64]{c.RangeId, c})
	}
	for _, id := range removed {
		vacate(id)
		n.byID.Delete(entry[uint64]{key: id})
	}
	for _, c := range changed {
		if n.ByID(c.RangeId) != c { // Of several descriptors with an id the last one counts.
			continue
		}
		if old, ok := n.byStart.ReplaceOrInsert(entry[[]byte]{c.Start, c}); ok && old.desc != c {
			return nil, fmt.Errorf("directory has an overlap: ranges %d and %d start at %q", old.desc.RangeId, c.RangeId, c.Start)
		}
		touched = append(touched, c.Start)
	}
	for _, key := range touched {
		if err := n.checkAt(key); err != nil {
			return nil, err
		}
	}
	return n, nil
}

// Len returns the number of ranges.
func (d *Directory) Len() int { return d.byStart.Len() }

// All returns the descriptors in key order, in a new slice.
func (d *Directory) All() []*rangepb.RangeDescriptor {
	return slices.AppendSeq(make([]*rangepb.RangeDescriptor, 0, d.Len()), d.from(nil))
}

// from yields the ranges that start at or after a key, in key order.
func (d *Directory) from(start []byte) iter.Seq[*rangepb.RangeDescriptor] {
	return func(yield func(*rangepb.RangeDescriptor) bool) {
		d.byStart.AscendGreaterOrEqual(entry[[]byte]{key: start}, func(e entry[[]byte]) bool { return yield(e.desc) })
	}
}

// over yields the ranges that a span touches, in key order, each with its part of the span.
func (d *Directory) over(s rangepb.Span) iter.Seq2[*rangepb.RangeDescriptor, rangepb.Span] {
	return func(yield func(*rangepb.RangeDescriptor, rangepb.Span) bool) {
		for r := range d.from(d.Lookup(s.Start).Start) {
			if s.IsEmpty() || !s.Overlaps(r.Span()) || !yield(r, r.Span().Clip(s)) {
				return
			}
		}
	}
}

// Over returns the ranges that a span touches, in key order.
func (d *Directory) Over(s rangepb.Span) (ranges []*rangepb.RangeDescriptor) {
	for r := range d.over(s) {
		ranges = append(ranges, r)
	}
	return ranges
}

// ByID returns the range with the id, or nil.
func (d *Directory) ByID(id uint64) *rangepb.RangeDescriptor {
	e, _ := d.byID.Get(entry[uint64]{key: id})
	return e.desc
}

// Lookup returns the range that holds key.
func (d *Directory) Lookup(key []byte) (r *rangepb.RangeDescriptor) {
	d.byStart.DescendLessOrEqual(entry[[]byte]{key: key}, func(e entry[[]byte]) bool {
		r = e.desc
		return false
	})
	return r
}

// Pieces returns the ranges that the spans touch, in key order, each once, each
// with the hull of what is touched in it. Together they cover the spans.
func (d *Directory) Pieces(spans []mvcc.Access) []rangepb.Piece {
	if r, ok := d.within(spans); ok { // most requests
		return []rangepb.Piece{pieceOf(r, spans)}
	}
	if len(spans) != 1 {
		return piecesOf(d.divide(spans))
	}
	var out []rangepb.Piece
	for r, part := range d.over(keysOf(spans[0])) {
		out = append(out, rangepb.Piece{RangeID: r.RangeId, Epoch: r.Epoch, Start: part.Start, End: part.End})
	}
	return out
}

// piecesOf returns the hull of what is touched in each range.
func piecesOf(parts []participant) []rangepb.Piece {
	out := make([]rangepb.Piece, len(parts))
	for i, p := range parts {
		out[i] = pieceOf(p.Range, p.Spans)
	}
	return out
}

// pieceOf returns the piece of a range of which spans are touched.
func pieceOf(r *rangepb.RangeDescriptor, spans []mvcc.Access) rangepb.Piece {
	p := rangepb.Piece{RangeID: r.RangeId, Epoch: r.Epoch, Start: spans[0].Start, End: spans[0].End}
	for _, s := range spans[1:] {
		if bytes.Compare(s.Start, p.Start) < 0 {
			p.Start = s.Start
		}
		if p.End != nil && (s.End == nil || bytes.Compare(s.End, p.End) > 0) {
			p.End = s.End
		}
	}
	return p
}

// keysOf returns the keys of an access.
func keysOf(a mvcc.Access) rangepb.Span { return rangepb.Span{Start: a.Start, End: a.End} }

// cut divides spans over the ranges, in key order.
func (d *Directory) cut(spans []mvcc.Access) []participant {
	if r, ok := d.within(spans); ok { // nearly always
		return []participant{{Range: r, Spans: spans}}
	}
	return d.divide(spans)
}

// within returns the range that holds all of the spans, if one does; none of
// them is empty then.
func (d *Directory) within(spans []mvcc.Access) (r *rangepb.RangeDescriptor, ok bool) {
	if len(spans) == 0 {
		return nil, false
	}
	r = d.Lookup(spans[0].Start)
	whole := r.Span()
	for i := range spans {
		if s := keysOf(spans[i]); s.IsEmpty() || !whole.Covers(s) {
			return nil, false
		}
	}
	return r, true
}

func (d *Directory) divide(spans []mvcc.Access) []participant {
	at := make(map[*rangepb.RangeDescriptor]int)
	var parts []participant
	for _, a := range spans {
		for r, c := range d.over(keysOf(a)) {
			i, ok := at[r]
			if !ok {
				i = len(parts)
				at[r] = i
				parts = append(parts, participant{Range: r})
			}
			parts[i].Spans = append(parts[i].Spans, mvcc.Access{Start: c.Start, End: c.End, Write: a.Write})
		}
	}
	slices.SortFunc(parts, func(a, b participant) int { return bytes.Compare(a.Range.Start, b.Range.Start) })
	return parts
}
