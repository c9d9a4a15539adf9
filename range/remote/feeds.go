package remote

import (
	"errors"
	"maps"
	"slices"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// feeds are those that this node serves. A feed is "the events of a span with a < revision <= b", and
// every replica gives the same (R6). Each range with feeds has one list of what its replica has
// applied, and a feed is a position in that list. What the list lacks is skipped: the client reads it
// as history.
type feeds struct {
	// budget bounds the bytes of all lists.
	budget int64
	mu     struct {
		sync.Mutex
		streams []*feedStream
		lists   map[uint64]*feedList
		bytes   int64
	}
}

// maxFeeds on one stream: ranges.
const maxFeeds = 1 << 20

// feedStream is the feeds of one client.
type feedStream struct {
	subscriber Subscriber
	// kick says that line is no longer empty. It does not block.
	kick func()
	// buffer is the sender's, for the bytes of a message.
	buffer []byte

	// Guarded by feeds.mu:
	feeds map[uint64]*feed
	// line has the feeds that wait for a turn.
	line []*feed
	// drained says that the stream has sent everything at some time since the last tick.
	drained  bool
	pressure feedPressure
}

// feed is that of one range on one stream.
type feed struct {
	rangeID uint64
	stream  *feedStream
	list    *feedList
	// The sender's: sent is up to which revision the client has the feed or will get it, or -1.
	// previous says that it wants previous versions.
	sent     int64
	previous bool
	filter   feedFilter

	// Guarded by feeds.mu:
	// position is the revision after which the feed continues. What lies between sent and it is skipped.
	position int64
	// requests are the subscriptions that the next turn takes up. Each but the first adds to the filter of the one before.
	requests []*rangepb.FeedsRequest
	// span is the one that the range had at the subscription.
	span rangepb.Span
	// outdated: the client must say again what it has, mostly because the range has gained keys.
	outdated bool
	// pending: the client may think that deletions are pending; news: that may have changed.
	pending, news bool
	inLine        bool
}

// isOpen reports whether the feed has neither ended nor been canceled.
func (f *feed) isOpen() bool { return f.stream.feeds[f.rangeID] == f }

// lineUp has the feed wait for a turn.
func (f *feed) lineUp() {
	if !f.inLine {
		f.inLine = true
		if f.stream.line = append(f.stream.line, f); len(f.stream.line) == 1 {
			f.stream.kick()
		}
	}
}

// Applied takes what a replica of this node has applied, in the order of each range, once
// it is visible. It does not block, and neither changes nor keeps the events.
func (s *Server) Applied(chunk rangepb.FeedChunk, events []mvcc.Event) {
	all := &s.feeds
	all.mu.Lock()
	l := all.mu.lists[chunk.RangeID]
	all.mu.Unlock()
	if l == nil {
		return // A feed that begins now starts at what is resolved.
	}
	entries := entriesOf(chunk, events, int(min(maxRevisionBytes, all.budget/4)))
	deletes := slices.ContainsFunc(events, func(e mvcc.Event) bool { return e.Span })

	all.mu.Lock()
	defer all.mu.Unlock()
	foreign := chunk.Merged || chunk.After < l.upTo // of the right neighbour, or of a later replica that is behind
	for _, f := range l.feeds {
		f.news = f.news || deletes
		f.outdated = f.outdated || foreign || !f.span.Covers(chunk.Span)
		if f.news || f.outdated || f.position < chunk.UpTo {
			f.lineUp()
		}
	}
	if foreign {
		return
	}
	if l.upTo = chunk.UpTo; !l.span.Equal(chunk.Span) {
		l.span, l.since = chunk.Span, chunk.After
	}
	l.entries = append(l.entries, entries...)
	for _, e := range entries {
		e.offset, e.charged = l.appended, int64(entryBytes+cap(e.events))
		l.appended, all.mu.bytes = l.appended+e.charged, all.mu.bytes+e.charged
	}
	all.trimLocked(l)
	all.shedLocked()
}

// FeedsHavePending reports whether another server follows a range with a pending deletion. Its
// watchers may then wait for HistoryGrew.
func (s *Server) FeedsHavePending() bool {
	s.feeds.mu.Lock()
	defer s.feeds.mu.Unlock()
	return slices.ContainsFunc(s.feeds.mu.streams, func(st *feedStream) bool {
		return slices.ContainsFunc(slices.Collect(maps.Values(st.feeds)), func(f *feed) bool { return f.pending }) // in any order: one is enough
	})
}

// HistoryGrew says that deletions that were pending are written out.
func (s *Server) HistoryGrew() {
	s.feeds.mu.Lock()
	defer s.feeds.mu.Unlock()
	for _, st := range s.feeds.mu.streams {
		for _, id := range slices.Sorted(maps.Keys(st.feeds)) {
			if f := st.feeds[id]; f.pending {
				f.news = true
				f.lineUp()
			}
		}
	}
}

// Subscribe takes what a client wants. An error ends the stream. A feed that is asked for again keeps its position: what it has
// sent is still on its way to the client.
func (x FeedSession) Subscribe(m *rangepb.FeedsRequest) error {
	id, st, all := m.GetRangeId(), x.st, &x.s.feeds
	if err := x.s.check(m.GetClusterId(), id); err != nil {
		return err
	}
	if m.GetAfter() < -1 {
		return status.Errorf(codes.InvalidArgument, "feed after revision %d", m.GetAfter())
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	f := st.feeds[id]
	switch {
	case st.feeds == nil:
		return status.Error(codes.Canceled, "the stream of feeds has ended")
	case m.GetCancel():
		if f != nil {
			all.closeLocked(f)
		}
		return nil
	case f != nil:
	case len(st.feeds) >= maxFeeds:
		return status.Errorf(codes.ResourceExhausted, "more than %d feeds", maxFeeds)
	default:
		if all.mu.lists[id] == nil {
			all.mu.lists[id] = &feedList{}
		}
		f = &feed{rangeID: id, stream: st, list: all.mu.lists[id], position: noPosition}
		st.feeds[id], f.list.feeds = f, append(f.list.feeds, f)
	}
	if m.GetFilter().GetBase() == 0 {
		f.requests = nil
	}
	f.requests = append(f.requests, m)
	// What the client knows of pending deletions may come from another replica.
	f.pending, f.news = true, true
	f.lineUp()
	return nil
}

// closeLocked removes an open feed, and its list if that has no other.
func (all *feeds) closeLocked(f *feed) {
	delete(f.stream.feeds, f.rangeID)
	if f.list.feeds = slices.DeleteFunc(f.list.feeds, func(other *feed) bool { return other == f }); len(f.list.feeds) == 0 {
		delete(all.mu.lists, f.rangeID)
	}
	f.position = noPosition
	all.trimLocked(f.list)
}

// turn returns the next messages of a feed: what is pending, if that is news, and at most one chunk.
// An error ends the feed.
func (s *Server) turn(f *feed) (out []*rangepb.FeedsResponse, err error) {
	if err := s.place(f); err != nil {
		return nil, err
	}
	all := &s.feeds
	all.mu.Lock()
	entries := adjoining(f.unsent())
	from, outdated, news := f.position, f.outdated, f.news
	f.news = false
	all.mu.Unlock()

	var chunk *rangepb.Chunk
	if len(entries) > 0 {
		from = max(from, entries[0].after)
	}
	switch {
	case outdated:
		return nil, &rangepb.Error{Kind: rangepb.Unresolved, RangeID: f.rangeID}
	case from == noPosition: // It has just lost its backlog.
	case from > f.sent:
		// The span is read last: a split makes it smaller, and the smaller one has all that the larger had.
		span, _, err := s.cfg.Ranges.Replica(f.rangeID)
		if err != nil {
			return nil, err
		}
		chunk = &rangepb.Chunk{Span: &rangepb.KeySpan{Start: span.Start, End: span.End}, After: max(f.sent, 0), UpTo: from, Skipped: true}
		entries, news = nil, true
	case len(entries) > 0:
		events, n, filter := f.piece(entries, s.cfg.Ranges)
		first := entries[0]
		chunk = &rangepb.Chunk{Span: &rangepb.KeySpan{Start: first.span.Start, End: first.span.End}, After: first.after, UpTo: entries[n-1].upTo, Events: events, Filter: filter}
		entries = entries[:n]
	}
	if news {
		if out, err = s.pendingNews(f); err != nil {
			return nil, err
		}
	}
	if chunk != nil {
		out, f.sent = append(out, &rangepb.FeedsResponse{RangeId: f.rangeID, Body: &rangepb.FeedsResponse_Chunk{Chunk: chunk}}), chunk.UpTo
	}
	all.advance(f, entries)
	return out, nil
}

// place takes up a feed's new subscriptions, and gives it a position if it has none.
func (s *Server) place(f *feed) error {
	all := &s.feeds
	all.mu.Lock()
	requests, placed := f.requests, f.position != noPosition
	f.requests = nil
	all.mu.Unlock()
	if len(requests) == 0 && placed {
		return nil
	}
	for _, m := range requests {
		f.sent, f.previous = m.GetAfter(), m.GetPrevious()
		f.filter.update(m.GetFilter())
	}
	span, resolved, err := s.cfg.Ranges.Replica(f.rangeID)
	if err != nil {
		return err
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	if len(requests) > 0 {
		f.span = span
	}
	if f.position == noPosition && f.isOpen() {
		f.position = f.list.start(f.sent, span, resolved)
	}
	f.position = max(f.position, f.sent)
	all.trimLocked(f.list)
	return nil
}

// advance ends a turn that has sent some entries. What the feed has left waits behind the stream's other feeds.
func (all *feeds) advance(f *feed, sent []*feedEntry) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if f.position = max(f.position, f.sent); f.position == noPosition || len(f.unsent()) > 0 {
		f.lineUp()
	}
	all.trimLocked(f.list)
	for _, e := range sent {
		if f.previous && e.charged > 0 { // Another feed has yet to send it.
			size := int64(entryBytes+cap(e.events)) + e.previousBytes.Load()
			all.mu.bytes, e.charged = all.mu.bytes+size-e.charged, size
		}
	}
	all.shedLocked()
}

// pendingNews returns the message that says what is pending, unless nothing is and the client knows that.
func (s *Server) pendingNews(f *feed) ([]*rangepb.FeedsResponse, error) {
	// The feed is marked before the read, or HistoryGrew would skip it if a deletion ends in between.
	s.feeds.mu.Lock()
	told := f.pending
	f.pending = true
	s.feeds.mu.Unlock()
	spans, err := s.cfg.Ranges.PendingOf(f.rangeID)
	if err != nil {
		return nil, err
	}
	s.feeds.mu.Lock()
	f.pending = len(spans) > 0 || len(f.requests) > 0
	s.feeds.mu.Unlock()
	if len(spans) == 0 && !told {
		return nil, nil
	}
	return []*rangepb.FeedsResponse{{RangeId: f.rangeID, Body: &rangepb.FeedsResponse_Pending{Pending: rangewire.PendingOf(spans)}}}, nil
}

// end ends a feed that cannot be served here. It returns the message that says why, unless the feed was canceled.
func (all *feeds) end(f *feed, err error) []*rangepb.FeedsResponse {
	all.mu.Lock()
	defer all.mu.Unlock()
	if !f.isOpen() {
		return nil
	}
	all.closeLocked(f)
	var re *rangepb.Error
	if !errors.As(err, &re) {
		re = &rangepb.Error{Kind: rangepb.Unresolved, RangeID: f.rangeID, Err: err}
	}
	return []*rangepb.FeedsResponse{{RangeId: f.rangeID, Body: &rangepb.FeedsResponse_Ended{Ended: rangewire.FailureOf(f.rangeID, re)}}}
}
