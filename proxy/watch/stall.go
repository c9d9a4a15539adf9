package watch

import (
	"bytes"
	"errors"
	"slices"
	"sort"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// ErrStalled ends a stream that requires a leader when one of its watchers cannot advance.
var ErrStalled = errors.New("watch: this node cannot advance the stream")

// Stalled returns the spans, in key order, of the ranges that have held the frontier at one
// revision for at least so many ticks.
func (f *Frontier) Stalled(ticks int) (spans []rangepb.Span) {
	f.mu.RLock()
	for _, x := range f.mu.pending {
		if x.stalled >= ticks {
			spans = append(spans, x.span())
		}
	}
	f.mu.RUnlock()
	slices.SortFunc(spans, func(a, b rangepb.Span) int { return bytes.Compare(a.Start, b.Start) })
	return spans
}

// RequireLeader makes the stream subject to EndStalled.
func (c *Client) RequireLeader() {
	c.hub.mu.Lock()
	defer c.hub.mu.Unlock()
	c.stream.requiresLeader = true
}

// EndStalled ends the streams that require a leader and watch a key in one of the spans, which
// are disjoint and in key order. Nothing is remembered: later streams are not affected.
func (h *Hub) EndStalled(spans []rangepb.Span) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, stream := range h.streams.open {
		if !stream.requiresLeader || stream.err != nil {
			continue
		}
		for _, w := range stream.watchers {
			i := sort.Search(len(spans), func(i int) bool { return endsAfter(spans[i].End, w.start) })
			if i < len(spans) && spans[i].Overlaps(w.span()) {
				stream.fail(ErrStalled)
				break
			}
		}
	}
}
