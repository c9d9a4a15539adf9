package remote

import (
	"bytes"
	"slices"
	"sort"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/watch"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// verifySources checks that each key of a scan is asked of exactly one source, and that no piece was
// joined across compacted keys, for which a replica would refuse all of it.
func verifySources(sources []*source, scan *watch.Scan) {
	var pieces []rangepb.Span
	for _, s := range sources {
		for i := range s.pieces {
			pieces = append(pieces, s.pieces[i].Span())
		}
	}
	slices.SortFunc(pieces, compareStarts)
	for i := 1; i < len(pieces); i++ {
		if pieces[i-1].Overlaps(pieces[i]) {
			invariants.Failf("history: the pieces %v and %v overlap", pieces[i-1], pieces[i])
		}
	}
	holding := func(key []byte) (rangepb.Span, bool) {
		after := sort.Search(len(pieces), func(i int) bool { return bytes.Compare(pieces[i].Start, key) > 0 })
		if after == 0 {
			return rangepb.Span{}, false
		}
		return pieces[after-1], pieces[after-1].Contains(key)
	}
	for _, rest := range scan.Spans {
		for !rest.IsEmpty() {
			p, ok := holding(rest.Start)
			if !ok {
				invariants.Failf("history: no piece has the first key of %v", rest)
			}
			if p.Covers(rest) {
				break
			}
			rest.Start = p.End
		}
	}
	apart := union(scan.Spans)
	for i := 1; i < len(apart); i++ {
		gap := rangepb.Span{Start: apart[i-1].End, End: apart[i].Start}
		if p, ok := holding(gap.Start); ok && p.Covers(gap) && scan.Floors.Hides(scan.After+1, gap.Start, gap.End) {
			invariants.Failf("history: the piece %v is joined across the compacted keys %v", p, gap)
		}
	}
}

// verifyPage checks that a page has ordered events between the end of the page before and its own.
func verifyPage(page mvcc.EventsPart, from mvcc.Place) {
	for i := range page.Events {
		at := mvcc.Place{Revision: page.Events[i].Revision, Sub: page.Events[i].Sub}
		if comparePlaces(at, from) < 0 || comparePlaces(at, page.Next) >= 0 {
			invariants.Failf("history: a page that ends before %v has an event at %v after %v", page.Next, at, from)
		}
		from = at
	}
}

// verifyNext checks the place of a scan's next event, and returns it. It must follow the last one, and
// no source may have an earlier event, whether that has been read or not.
func verifyNext(at, last mvcc.Place, sources []*source, scan *watch.Scan) mvcc.Place {
	if comparePlaces(at, last) < 0 || at.Revision <= scan.After || at.Revision > scan.UpTo {
		invariants.Failf("history: a scan of (%d, %d] has an event at %v after %v", scan.After, scan.UpTo, at, last)
	}
	for _, s := range sources {
		if comparePlaces(s.head(), at) < 0 {
			invariants.Failf("history: the event at %v overtakes node %x, which is at %v", at, s.node, s.head())
		}
	}
	return at
}
