package watch

import (
	"bytes"
	"math"

	"github.com/hawser-kv/hawser/mvcc/spans"
)

// tiling holds a revision for each of some spans that tile the keyspace, and finds
// the least of those that a span touches. All of it costs O(log n).
type tiling struct {
	tiles spans.Balanced[tile, tileOrder]
}

// tile is one span, of one range.
type tile struct {
	id         uint64
	start, end []byte // end empty: to the end of the keyspace
	// complete is the revision up to which the range is complete if it keeps the
	// frontier back, and math.MaxInt64 if it does not.
	complete int64
	// least is the node of the subtree that has the least.
	least *spans.Node[tile]
	// blocked are the groups that wait for this range. The hub's tiles have some.
	blocked blockedGroups
}

type tileOrder struct{}

func (tileOrder) Compare(a, b *tile) int { return bytes.Compare(a.start, b.start) }

func (tileOrder) Refresh(n *spans.Node[tile]) {
	least := lesser(lesser(n, leastOf(n.Left, nil, nil)), leastOf(n.Right, nil, nil))
	if least != n.Item.least {
		n.Item.least = least // mostly it stays: the collector likes that
	}
}

// lesser returns the tile with the lower revision. b may be nil.
func lesser(a, b *spans.Node[tile]) *spans.Node[tile] {
	if b != nil && b.Item.complete < a.Item.complete {
		return b
	}
	return a
}

// add adds a tile that keeps nothing back.
func (t *tiling) add(id uint64, start, end []byte) *spans.Node[tile] {
	return t.tiles.Insert(tile{id: id, start: start, end: end, complete: math.MaxInt64})
}

// set gives a tile another revision.
func (t *tiling) set(n *spans.Node[tile], complete int64) {
	n.Item.complete = complete
	t.tiles.Refreshed(n)
}

// holding returns the tile that holds key; nil if there are no tiles.
func (t *tiling) holding(key []byte) *spans.Node[tile] {
	n, _ := divide(t.tiles.Root(), func(x *tile) bool { return bytes.Compare(x.start, key) <= 0 })
	return n
}

// divide returns the last item of a tree for which before is true, and the first for which it is not. Either may be nil.
func divide[V any](n *spans.Node[V], before func(*V) bool) (last, next *spans.Node[V]) {
	for n != nil {
		if before(&n.Item) {
			last, n = n, n.Right
		} else {
			next, n = n, n.Left
		}
	}
	return last, next
}

// leastOf returns the tile that has the least of those in a subtree that touch [start, end), or nil.
func leastOf(n *spans.Node[tile], start, end []byte) *spans.Node[tile] {
	switch {
	case n == nil:
		return nil
	case len(start) == 0 && len(end) == 0:
		return n.Item.least
	case !endsAfter(n.Item.end, start):
		return leastOf(n.Right, start, end)
	case !endsAfter(end, n.Item.start):
		return leastOf(n.Left, start, end)
	}
	// The span has keys of this tile, so only one of its bounds matters on each side.
	return lesser(lesser(n, leastOf(n.Left, start, nil)), leastOf(n.Right, nil, end))
}

// complete is the least of what the tiles that touch [start, end) have, and of
// revision.
func (t *tiling) complete(start, end []byte, revision int64) int64 {
	if n := leastOf(t.tiles.Root(), start, end); n != nil {
		return min(revision, n.Item.complete)
	}
	return revision
}

// endsAfter says whether key lies before a span's end.
func endsAfter(end, key []byte) bool { return len(end) == 0 || bytes.Compare(end, key) > 0 }
