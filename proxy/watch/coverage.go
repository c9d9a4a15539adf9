package watch

import (
	"bytes"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/mvcc/spans"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// coverage holds for every key up to which revision the events of the key have been
// taken from feeds: nothing at or below it is still to come, nothing of it is taken
// again, and it never falls.
//
// It knows keys, and neither ranges, epochs nor replicas. So a feed may go on from
// another replica, chunks may come twice, and of two ranges that a split made the one
// goes on where the other was, whoever tells of the split first.
type coverage struct {
	segments spans.Balanced[segment, segmentOrder]
}

// segment is a span whose keys all have their events taken up to the same revision.
// Segments tile the keyspace; their bounds are those of chunks.
type segment struct {
	span rangepb.Span
	upTo int64
	// gone is set when the segment is not among the segments of the coverage any more.
	gone bool
}

type segmentOrder struct{}

func (segmentOrder) Compare(a, b *segment) int    { return bytes.Compare(a.span.Start, b.span.Start) }
func (segmentOrder) Refresh(*spans.Node[segment]) {}

func newCoverage() (c coverage) {
	c.segments.Insert(segment{})
	return c
}

// holding returns the segment that has the key.
func (c *coverage) holding(key []byte) *spans.Node[segment] {
	n, _ := divide(c.segments.Root(), func(s *segment) bool { return bytes.Compare(s.span.Start, key) <= 0 })
	return n
}

// exact returns the segment that is the span, nil if there is none.
func (c *coverage) exact(s rangepb.Span) *spans.Node[segment] {
	if n := c.holding(s.Start); n.Item.span.Equal(s) {
		return n
	}
	return nil
}

// over returns the segments that touch a span, which is not empty, in order.
func (c *coverage) over(s rangepb.Span) []*spans.Node[segment] {
	n := c.holding(s.Start)
	all := []*spans.Node[segment]{n}
	for len(n.Item.span.End) != 0 && endsAfter(s.End, n.Item.span.End) {
		n = c.holding(n.Item.span.End)
		all = append(all, n)
	}
	return all
}

// upTo returns the least of what was taken of the keys of a span.
func (c *coverage) upTo(s rangepb.Span) int64 {
	all := c.over(s)
	least := all[0].Item.upTo
	for _, n := range all[1:] {
		least = min(least, n.Item.upTo)
	}
	return least
}

// cut makes the bounds of a span those of segments, and returns the segments in it.
func (c *coverage) cut(s rangepb.Span) []*spans.Node[segment] {
	c.cutAt(s.Start)
	if len(s.End) != 0 {
		c.cutAt(s.End)
	}
	return c.over(s)
}

func (c *coverage) cutAt(key []byte) {
	n := c.holding(key)
	whole := n.Item
	if bytes.Equal(whole.span.Start, key) {
		return
	}
	c.remove(n)
	c.segments.Insert(segment{span: rangepb.Span{Start: whole.span.Start, End: key}, upTo: whole.upTo})
	c.segments.Insert(segment{span: rangepb.Span{Start: key, End: whole.span.End}, upTo: whole.upTo})
}

func (c *coverage) remove(n *spans.Node[segment]) {
	n.Item.gone = true
	c.segments.Remove(n)
}

// take takes a chunk and returns those of its events that are new. Of some keys less may have been taken than the chunk
// begins with: skipped then says that what lies between is left to history.
func (c *coverage) take(chunk *rangepb.FeedChunk, events []mvcc.Event) (fresh []mvcc.Event, skipped bool) {
	all := c.cut(chunk.Span)
	if fresh = events; len(all) > 1 || all[0].Item.upTo > chunk.After {
		fresh = nil
		for i := range events {
			fresh = appendFresh(fresh, all, &events[i])
		}
	}
	same := true
	for _, n := range all {
		skipped = skipped || n.Item.upTo < chunk.After
		n.Item.upTo = max(n.Item.upTo, chunk.After, chunk.UpTo)
		same = same && n.Item.upTo == all[0].Item.upTo
	}
	if same && len(all) > 1 {
		whole := segment{span: chunk.Span, upTo: all[0].Item.upTo}
		for _, n := range all {
			c.remove(n)
		}
		c.segments.Insert(whole)
	}
	return fresh, skipped
}

// appendFresh appends what is new of an event of a chunk over the segments: all of it or
// nothing, but for the deletion of a span, of which parts may be.
func appendFresh(fresh []mvcc.Event, all []*spans.Node[segment], e *mvcc.Event) []mvcc.Event {
	if !e.Span {
		i, found := slices.BinarySearchFunc(all, e.Kv.Key, func(n *spans.Node[segment], key []byte) int { return bytes.Compare(n.Item.span.Start, key) })
		if !found {
			i--
		}
		if all[i].Item.upTo < e.Revision {
			fresh = append(fresh, *e)
		}
		return fresh
	}
	for _, n := range all {
		part := n.Item.span.Clip(rangepb.Span{Start: e.Kv.Key, End: e.SpanEnd})
		if part.IsEmpty() || n.Item.upTo >= e.Revision {
			continue
		}
		if len(part.End) == 0 {
			part.End = nil // as mvcc has it
		}
		clipped := *e
		clipped.Kv, clipped.SpanEnd = &mvccpb.KeyValue{Key: part.Start, ModRevision: e.Revision}, part.End
		fresh = append(fresh, clipped)
	}
	return fresh
}
