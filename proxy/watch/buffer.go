package watch

import (
	"cmp"
	"iter"
	"slices"
)

// buffer holds the events that have come to this node, by revision.
//
// Revisions are nearly dense, but a fail-over or a restore may leave a gap of
// any width (revisions.md, section 1), and a range that lags brings old ones. So neighbouring revisions
// share a page, and only pages with events exist: memory and time follow the
// events, whatever lies between them.
type buffer struct {
	// base is the revision below which nothing is held.
	base int64
	// pages are in ascending order.
	pages []page
	// bytes is the sum of the sizes of the events held, n their number.
	bytes, n int
	// newest is the highest revision that was added.
	newest int64
	// arrived is the sum of the sizes of all events that were ever added.
	arrived int64
	// forms counts the encodings of the events held.
	forms ledger
}

// pageSlots is the number of revisions of a page: small enough that a lone
// event costs little, large enough that there are few pages to search and move.
const pageSlots = 64

// page holds the events of the revisions number*pageSlots and following.
type page struct {
	number int64
	events []*event
	// unsorted is set by an event that came out of order. Inserting it in its place could move all of a large revision.
	unsorted bool
}

// inOrder returns the events by revision and sub-revision.
func (p *page) inOrder() []*event {
	if p.unsorted {
		slices.SortFunc(p.events, compareEvents)
		p.unsorted = false
	}
	return p.events
}

// find returns the place that the page of a revision has, or would have.
func (b *buffer) find(revision int64) (i int, found bool) {
	return slices.BinarySearchFunc(b.pages, revision/pageSlots, func(p page, number int64) int { return cmp.Compare(p.number, number) })
}

// add puts an event in and reports true. It drops one below base: watchers that need it
// read history.
func (b *buffer) add(e *event) bool {
	if e.revision < b.base {
		return false
	}
	i, found := b.find(e.revision)
	if !found {
		b.pages = slices.Insert(b.pages, i, page{number: e.revision / pageSlots, events: make([]*event, 0, pageSlots)})
	}
	p := &b.pages[i]
	if n := len(p.events); n > 0 && compareEvents(p.events[n-1], e) > 0 {
		p.unsorted = true
	}
	p.events = append(p.events, e)
	b.n++
	b.bytes += e.size
	b.arrived += int64(e.size)
	e.mu.ledger = &b.forms // nobody else has the event yet
	b.newest = max(b.newest, e.revision)
	return true
}

// between visits the events with from <= revision <= to, in order.
func (b *buffer) between(from, to int64) iter.Seq[*event] {
	return func(yield func(*event) bool) {
		first, _ := b.find(from)
		for i := first; i < len(b.pages); i++ {
			for _, e := range after(b.pages[i].inOrder(), from-1) {
				if e.revision > to || !yield(e) {
					return
				}
			}
		}
	}
}

// hasAtMost reports whether the revisions from <= r <= to have at most n events.
func (b *buffer) hasAtMost(n int, from, to int64) bool {
	if b.n <= n {
		return true
	}
	for range b.between(from, to) {
		if n--; n < 0 {
			return false
		}
	}
	return true
}

// below returns the revision below which events must go, so that at most n of so many bytes remain, or limit if that is lower.
func (b *buffer) below(bytes, n int, limit int64) int64 {
	base, bytesOver, over := b.base, b.bytes-bytes, b.n-n
	for e := range b.between(base, limit-1) {
		if bytesOver <= 0 && over <= 0 {
			break
		}
		base, bytesOver, over = e.revision+1, bytesOver-e.size, over-1
	}
	return base
}

// trim drops everything below revision. Its cost is that of what it drops.
func (b *buffer) trim(revision int64) {
	b.base = max(b.base, revision)
	for len(b.pages) > 0 {
		p := &b.pages[0]
		n := len(p.events) - len(after(p.inOrder(), revision-1))
		for _, e := range p.events[:n] {
			b.bytes -= e.size
			e.unbuffer()
		}
		clear(p.events[:n])
		b.n -= n
		if p.events = p.events[n:]; p.number >= revision/pageSlots {
			return
		}
		b.pages = b.pages[1:]
	}
}
