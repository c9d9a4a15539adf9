package watch

import (
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// arrive gives the hub events of which Resolved is told afterwards.
func (h *Hub) arrive(events []mvcc.Event) { h.frontier.mu.inbox.add(events, false) }

// Skip leaves the events of a span up to a revision to history.
func (h *Hub) Skip(s rangepb.Span, upTo int64) {
	h.frontier.take(&rangepb.FeedChunk{Span: s, After: upTo, UpTo: upTo}, nil, false)
}

// Compacted tells of a compaction before its cut.
func (f *Frontier) Compacted(revision int64) { f.mu.compacted = max(f.mu.compacted, revision) }

// Resolved takes a chunk without events that follows on what was taken of a range's span
// as the directory has it, of all keys if it has none.
func (f *Frontier) Resolved(id uint64, revision int64) {
	c := rangepb.FeedChunk{RangeID: id, UpTo: revision}
	if x := f.mu.byID[id]; x != nil {
		c.Span, c.After = x.span(), f.takenLocked(x)
	}
	f.take(&c, nil, false)
}

// testHub returns a hub that its test drives.
func testHub(f *Frontier, limits Limits) *Hub { return newService(f, Config{Limits: limits}) }

// Watchers returns the number of watchers, and of those that are behind.
func (h *Hub) Watchers() (all, behind int) { return h.census.live, h.census.behind }
