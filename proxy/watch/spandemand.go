package watch

import (
	"maps"
	"slices"
	"sync"

	"github.com/hawser-kv/hawser/mvcc/spans"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// SpanDemand has the spans that are watched, which are all that remote feeds need to carry. Each new group raises its
// version, so a feed's filter of some version has every group that is not newer. It is safe for concurrent use.
type SpanDemand struct {
	// Added is told of each new span. It must not block or call the hub. Set it, if at all, before the first watcher.
	Added func(rangepb.Span)

	// The hub changes the rest only under its own lock too, so it reads without this one.
	mu sync.RWMutex
	// groups has each at the place of its version.
	groups spans.Tree[*group]
	// additions and removals count the changes.
	additions, removals uint64
}

// SpanDemand returns the spans that the hub's watchers want events of.
func (h *Hub) SpanDemand() *SpanDemand { return &h.groups.demand }

// Changes grows whenever the set of spans changes.
func (d *SpanDemand) Changes() uint64 {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.additions + d.removals
}

// Since calls visit with the parts within a span of those that are newer than a version, while it returns true. visit must
// not block. Since returns the current version, which is above 0.
func (d *SpanDemand) Since(version uint64, within rangepb.Span, visit func(rangepb.Span) bool) (current uint64) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	for g := range d.groups.Overlapping(within.Start, within.End, version) {
		if !visit(within.Clip(g.span())) {
			break
		}
	}
	return d.version()
}

func (d *SpanDemand) version() uint64 { return d.additions + 1 }

func (d *SpanDemand) add(g *group) {
	d.mu.Lock()
	d.additions++
	g.version = d.version()
	d.groups.Set(g.start, g.end, g.version, g)
	d.mu.Unlock()
	if d.Added != nil {
		d.Added(g.span())
	}
}

func (d *SpanDemand) remove(g *group) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.removals++
	d.groups.Delete(g.start, g.end, g.version)
}

// omission is the events that a feed's filter has left out. Only groups that are newer than the filter can miss them.
type omission struct {
	gap
	filter uint64
}

// omit notes that a chunk lacks the events of unwatched keys.
func (in *inbox) omit(c *rangepb.FeedChunk) {
	o, found := in.omitted[c.RangeID]
	if !found || c.Filter < o.filter {
		o.filter = c.Filter
	}
	o.widen(c.Span, c.UpTo)
	if in.omitted == nil {
		in.omitted = make(map[uint64]omission)
	}
	in.omitted[c.RangeID] = o
}

// loseOmitted leaves what filters have left out to history, in the groups that they did not know and in all future ones.
func (d *dispatcher) loseOmitted(omitted map[uint64]omission) {
	for _, id := range slices.Sorted(maps.Keys(omitted)) {
		o := omitted[id]
		d.tails.noteLost(o.upTo)
		for g := range d.groups.demand.groups.Overlapping(o.span.Start, o.span.End, o.filter) {
			d.loseIn(g, o.upTo)
		}
	}
}
