package remote

import (
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/watch"
)

const (
	// maxFilterBytes bounds the filter of a feed, in which a span counts as its keys and spanOverhead. With more,
	// the feed carries its whole range.
	maxFilterBytes, spanOverhead = 4 << 20, 64
	// A filter is sent anew only after one review for each reviewBytes of it, so that watchers which come and go cannot fill the link.
	reviewBytes = 64 << 10
)

// filter is what the source of a feed was told of the watched spans. New ones are added at once, and a review
// replaces a filter that has spans which nobody watches any more. The zero value is that of a feed which was told nothing.
type filter struct {
	// within is the range's span at the first request. All keys outside it pass, because the source's replica may be
	// on the other side of a split or a merge.
	within rangepb.Span
	// version is that of the SpanDemand at the last request, and spans and bytes count what all requests had.
	version      uint64
	spans, bytes int
	// due: a request is about to be sent.
	due bool
	// rested counts the reviews since the first request. reviewed is SpanDemand.Changes at the last one that compared it.
	rested   int
	reviewed uint64
}

// overflows reports whether the feed carries its whole range.
func (x *filter) overflows() bool { return x.bytes > maxFilterBytes }

// extend counts the watched spans that the filter lacks, and returns them. It stops if the filter overflows.
func (x *filter) extend(demand *watch.SpanDemand) (added []*rangepb.KeySpan) {
	x.version = demand.Since(x.version, x.within, func(s rangepb.Span) bool {
		added = append(added, &rangepb.KeySpan{Start: s.Start, End: s.End})
		x.spans++
		x.bytes += len(s.Start) + len(s.End) + spanOverhead
		return !x.overflows()
	})
	return added
}

// next returns the filter of the next request for a range with a span, or nil if that asks for all keys.
func (x *filter) next(demand *watch.SpanDemand, span rangepb.Span) *rangepb.FeedFilter {
	x.due = false
	m := &rangepb.FeedFilter{Base: x.version}
	if x.version == 0 {
		x.within = span
		if len(span.Start) > 0 {
			m.Spans = append(m.Spans, &rangepb.KeySpan{End: span.Start})
		}
		if len(span.End) > 0 {
			m.Spans = append(m.Spans, &rangepb.KeySpan{Start: span.End})
		}
	}
	m.Spans = append(m.Spans, x.extend(demand)...)
	m.Version = x.version
	if x.overflows() {
		return nil
	}
	return m
}

// review reports whether the filter should be replaced, because it differs from the watched spans.
func (x *filter) review(demand *watch.SpanDemand) (outdated bool) {
	x.rested++
	changes := demand.Changes()
	if x.version == 0 || x.due || x.rested < x.bytes/reviewBytes || x.reviewed == changes {
		return false
	}
	x.reviewed = changes
	fresh := filter{within: x.within}
	fresh.extend(demand)
	if fresh.overflows() {
		x.rested = 0
		return !x.overflows()
	}
	extended := *x
	return x.overflows() || fresh.spans != x.spans || len(extended.extend(demand)) > 0
}

// spanWatched adds a span that has become watched to the filters of its feeds.
func (f *Feeds) spanWatched(s rangepb.Span) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for len(f.mu.feeds) > 0 {
		d := f.r.cfg.Lookup(s.Start)
		if d == nil {
			return
		}
		if x := f.mu.feeds[d.RangeId]; x != nil && x.filter.version != 0 && !x.filter.due && !x.filter.overflows() {
			x.filter.due = true
			f.resubscribeLocked(d.RangeId)
		}
		if len(d.End) == 0 || len(s.End) > 0 && string(s.End) <= string(d.End) {
			return
		}
		s.Start = d.End
	}
}

// reviewFiltersLocked replaces the filters that are outdated.
func (f *Feeds) reviewFiltersLocked() {
	for _, id := range f.feedsLocked(func(_ uint64, x *feed) bool { return x.filter.review(f.watch.SpanDemand()) }) {
		f.mu.feeds[id].filter = filter{}
		f.resubscribeLocked(id)
	}
}

// resubscribeLocked tells the source of a feed what is wanted now. Without a stream the feed waits for its next attempt,
// which does the same.
func (f *Feeds) resubscribeLocked(id uint64) {
	if node := f.mu.feeds[id].node; f.mu.streams[node] != nil {
		f.wantLocked(node, id)
	}
}
