package recovery

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// changes are writes that have no version rows in an engine.
type changes struct {
	points []mvcc.Version
	spans  []mvcc.PendingSpan
}

func (c *changes) add(revision int64, encoded []byte) error {
	effects, err := mvcc.DecodeEffects(encoded)
	for _, e := range effects {
		if e.IsSpan() {
			c.spans = append(c.spans, mvcc.PendingSpan{Revision: revision, Start: e.Key, End: e.End})
			continue
		}
		v := mvcc.Version{Place: mvcc.Place{Revision: revision, Sub: e.Sub}, Key: e.Key, Tombstone: e.Tombstone, Origin: e.Origin, SourceRevision: e.SourceRevision}
		if !e.Tombstone {
			v.Value, v.CreateRevision, v.Number, v.Lease = e.Value, cmp.Or(e.CreateRevision, revision), e.Version, e.Lease
		}
		c.points = append(c.points, v)
	}
	return err
}

// spanOf returns the smallest span that covers the effects. It shares no memory with them.
func spanOf(effects ...mvcc.Effect) (span rangepb.Span) {
	for i, e := range effects {
		end := e.End
		if !e.IsSpan() {
			end = append(slices.Clip(e.Key), 0)
		}
		if i == 0 || bytes.Compare(e.Key, span.Start) < 0 {
			span.Start = e.Key
		}
		if i == 0 || !span.Covers(rangepb.Span{Start: e.Key, End: end}) {
			span.End = end
		}
	}
	return rangepb.Span{Start: bytes.Clone(span.Start), End: bytes.Clone(span.End)}
}

// sort puts the points in the engine's order.
func (c *changes) sort() {
	slices.SortFunc(c.points, func(a, b mvcc.Version) int { return compareVersions(&a, &b) })
}

// dropCopies removes the changes that came from two logs. c is sorted.
func (c *changes) dropCopies() {
	c.points = slices.CompactFunc(c.points, func(a, b mvcc.Version) bool { return compareVersions(&a, &b) == 0 })
	order := func(a, b mvcc.PendingSpan) int {
		return cmp.Or(cmp.Compare(a.Revision, b.Revision), bytes.Compare(a.Start, b.Start), bytes.Compare(a.End, b.End))
	}
	slices.SortFunc(c.spans, order)
	c.spans = slices.CompactFunc(c.spans, func(a, b mvcc.PendingSpan) bool { return order(a, b) == 0 })
}

// compareVersions orders by key, newest first.
func compareVersions(a, b *mvcc.Version) int {
	return cmp.Or(bytes.Compare(a.Key, b.Key), cmp.Compare(b.Revision, a.Revision), cmp.Compare(b.Sub, a.Sub))
}

// include adds the changes of from, which is sorted, that touch span above a revision.
func (c *changes) include(from *changes, span rangepb.Span, after int64) {
	first, _ := slices.BinarySearchFunc(from.points, span.Start, func(v mvcc.Version, key []byte) int { return bytes.Compare(v.Key, key) })
	for _, v := range from.points[first:] {
		if !span.Contains(v.Key) {
			break
		}
		if v.Revision > after {
			c.points = append(c.points, v)
		}
	}
	for _, d := range from.spans {
		if d.Revision > after && span.Overlaps(rangepb.Span{Start: d.Start, End: d.End}) {
			c.spans = append(c.spans, d)
		}
	}
}

// hides reports whether a span deletion at or below a revision has ended v.
func (c *changes) hides(v *mvcc.Version, upTo int64) bool {
	return slices.ContainsFunc(c.spans, func(d mvcc.PendingSpan) bool {
		return v.Revision < d.Revision && d.Revision <= upTo && rangepb.Span{Start: d.Start, End: d.End}.Contains(v.Key)
	})
}
