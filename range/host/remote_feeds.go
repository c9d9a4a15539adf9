package host

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// A feed is "the events of a span with a < revision <= b", and every replica gives the
// same (R6). What a chunk has is read from the revision index, or is what the replica has
// just applied if that follows on what was sent: a replica that was installed from a
// snapshot, or a stream that could not keep up, begins above it, and is read again.
//
//	Applied ──► queue of the feed ──┐ follows on what was sent
//	                                ├──► chunk ──► stream, which may block
//	revision index ◄── FeedChunk ───┘ does not
//
// So a feed costs nothing while its range is idle, and one that is written to is sent
// without a read. Writers never wait: a queue that is full is dropped, and what it had is
// read when the stream has room.
type feeds struct {
	// open is the number of streams: without one, nothing is done for what is applied.
	open atomic.Int32
	mu   struct {
		sync.Mutex
		streams []*feedStream
	}
}

// Bounds of feeds.
const (
	// maxFeeds on one stream: ranges.
	maxFeeds = 1 << 20
	// queueBytes are held for one stream.
	queueBytes = 8 << 20
	// chunkBytes and chunkRows bound what is read of the index at once; with more a
	// client reads history.
	feedChunkBytes = 1 << 20
	feedChunkRows  = 64 << 10
	// maxBacklogBytes of events from before a subscription are sent. The rest is left to history: a
	// node that was away gets the same data as a snapshot, and may have no watcher for it.
	maxBacklogBytes = 4 << 20
	// chunkOverhead is what a chunk takes beside its events.
	chunkOverhead = 256
)

// feedStream is the feeds of one client.
type feedStream struct {
	// kick says that there is a feed in ready. It does not block.
	kick func()
	mu   struct {
		sync.Mutex
		feeds map[uint64]*feed
		// ready are the feeds that have something to send, in the order in which they
		// became so.
		ready []*feed
		bytes int
	}
}

// feed is that of one range.
type feed struct {
	rangeID uint64
	// previous: the client wants previous versions with the events.
	previous bool
	// sent is up to which revision chunks were sent, -1 before the first; of the sender.
	sent int64
	// backlog is the size of the events that were sent before the feed first caught up; of the sender.
	backlog  int
	caughtUp bool

	// Guarded by feedStream.mu:
	// queue are chunks that follow on each other. behind: they do not follow on what was
	// sent, or it is not known.
	queue  []appliedChunk
	behind bool
	// pending: the client may think that deletions are pending; news: that may have
	// changed.
	pending, news bool
	inReady       bool
	canceled      bool
	// merged: the range has grown, so the client must say again what it has of the new keys.
	merged bool
}

type appliedChunk struct {
	chunk  rangepb.FeedChunk
	events []mvcc.Event
	bytes  int
}

// Applied takes what a replica of this node has applied, in the order of each range, once
// it is visible. It does not block, and does not change the events.
func (s *Server) Applied(chunk rangepb.FeedChunk, events []mvcc.Event) {
	if s.feeds.open.Load() == 0 {
		return
	}
	s.feeds.mu.Lock()
	defer s.feeds.mu.Unlock()
	for _, st := range s.feeds.mu.streams {
		st.applied(chunk, events)
	}
}

// FeedsHavePending reports whether another server follows a range with a pending deletion. Its
// watchers may then wait for HistoryGrew.
func (s *Server) FeedsHavePending() bool {
	s.feeds.mu.Lock()
	defer s.feeds.mu.Unlock()
	return slices.ContainsFunc(s.feeds.mu.streams, func(st *feedStream) bool {
		st.mu.Lock()
		defer st.mu.Unlock()
		// In any order: one is enough.
		for _, f := range st.mu.feeds {
			if f.pending {
				return true
			}
		}
		return false
	})
}

// HistoryGrew says that deletions that were pending are written out.
func (s *Server) HistoryGrew() {
	if s.feeds.open.Load() == 0 {
		return
	}
	s.feeds.mu.Lock()
	defer s.feeds.mu.Unlock()
	for _, st := range s.feeds.mu.streams {
		st.mu.Lock()
		var pending []*feed
		for _, f := range st.mu.feeds {
			if f.pending {
				pending = append(pending, f)
			}
		}
		slices.SortFunc(pending, func(a, b *feed) int { return cmp.Compare(a.rangeID, b.rangeID) })
		for _, f := range pending {
			f.news = true
			st.readyLocked(f)
		}
		st.mu.Unlock()
	}
}

func (st *feedStream) applied(chunk rangepb.FeedChunk, events []mvcc.Event) {
	st.mu.Lock()
	defer st.mu.Unlock()
	f := st.mu.feeds[chunk.RangeID]
	if f == nil {
		return
	}
	if chunk.Merged {
		f.merged = true
		st.readyLocked(f)
		return
	}
	c := appliedChunk{chunk, events, chunkOverhead}
	for i := range events {
		c.bytes += len(events[i].Kv.Key) + len(events[i].Kv.Value) + chunkOverhead
	}
	n := len(f.queue)
	if st.mu.bytes+c.bytes > queueBytes || n > 0 && f.queue[n-1].chunk.UpTo != chunk.After {
		st.dropLocked(f)
	} else {
		f.queue = append(f.queue, c)
		st.mu.bytes += c.bytes
	}
	st.readyLocked(f)
}

// dropLocked gives up what is queued: it is read when its turn comes.
func (st *feedStream) dropLocked(f *feed) {
	for i := range f.queue {
		st.mu.bytes -= f.queue[i].bytes
	}
	f.queue, f.behind = nil, true
}

func (st *feedStream) readyLocked(f *feed) {
	if f.inReady {
		return
	}
	f.inReady = true
	st.mu.ready = append(st.mu.ready, f)
	st.kick()
}

// subscribe takes what a client wants.
func (s *Server) subscribe(st *feedStream, m *rangepb.FeedsRequest) error {
	if err := s.check(m.GetClusterId(), m.GetRangeId()); err != nil {
		return err
	}
	if m.GetAfter() < -1 {
		return status.Errorf(codes.InvalidArgument, "feed after revision %d", m.GetAfter())
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	if old := st.mu.feeds[m.GetRangeId()]; old != nil {
		old.canceled = true
		st.dropLocked(old)
		delete(st.mu.feeds, m.GetRangeId())
	}
	switch {
	case m.GetCancel():
		return nil
	case len(st.mu.feeds) >= maxFeeds:
		return status.Errorf(codes.ResourceExhausted, "more than %d feeds", maxFeeds)
	}
	// What the client knows of pending deletions may come from another replica.
	f := &feed{rangeID: m.GetRangeId(), previous: m.GetPrevious(), sent: m.GetAfter(), behind: true, pending: true, news: true}
	st.mu.feeds[f.rangeID] = f
	st.readyLocked(f)
	return nil
}

// feed sends what one feed has, or a part of it.
func (s *Server) feed(st *feedStream, f *feed, send func(*rangepb.FeedsResponse) error) error {
	st.mu.Lock()
	// A feed that has sent nothing is behind, and first tells what is pending.
	merged, canceled, behind, news := f.merged, f.canceled, f.behind || f.sent < 0, f.news || f.sent < 0
	f.news = false
	var queue []appliedChunk
	if !behind && !merged {
		queue = st.takeTurnLocked(f)
	}
	st.mu.Unlock()
	switch {
	case merged:
		return s.end(st, f, &rangepb.Error{Kind: rangepb.Unresolved, RangeID: f.rangeID}, send)
	case canceled:
		return nil
	}
	for i := range queue {
		news = news || slices.ContainsFunc(queue[i].events, func(e mvcc.Event) bool { return e.Span })
	}
	if news {
		if err := s.sendPending(st, f, send); err != nil {
			return err
		}
	}
	if behind {
		return s.catchUp(st, f, send)
	}
	for len(queue) > 0 {
		var c appliedChunk
		if c, queue = joined(queue); c.chunk.UpTo <= f.sent {
			continue
		}
		if c.chunk.After > f.sent {
			st.mu.Lock()
			st.dropLocked(f)
			st.readyLocked(f)
			st.mu.Unlock()
			return nil
		}
		if err := s.sendPieces(st, f, c.chunk, c.events, false, send); err != nil {
			return err
		}
	}
	return nil
}

// joined returns the first chunks of a queue as one, as far as they are of one span and
// together not large, and the others.
func joined(queue []appliedChunk) (appliedChunk, []appliedChunk) {
	n, bytes := 1, queue[0].bytes
	for n < len(queue) && bytes+queue[n].bytes <= feedChunkBytes && queue[n].chunk.Span.Equal(queue[0].chunk.Span) {
		bytes += queue[n].bytes
		n++
	}
	c := queue[0]
	if n > 1 {
		c.chunk.UpTo, c.events = queue[n-1].chunk.UpTo, nil
		for _, part := range queue[:n] {
			c.events = append(c.events, part.events...)
		}
	}
	return c, queue[n:]
}

// catchUp sends a chunk from the index, and goes on with the queue if that follows. It skips
// the rest of a large backlog.
func (s *Server) catchUp(st *feedStream, f *feed, send func(*rangepb.FeedsResponse) error) error {
	after := f.sent
	if !f.caughtUp && f.backlog >= maxBacklogBytes {
		after = -1
	}
	chunk, events, skipped, err := s.cfg.Ranges.FeedChunk(f.rangeID, after, mvcc.EventsLimit{Bytes: feedChunkBytes, Rows: feedChunkRows})
	if err != nil {
		return s.end(st, f, err, send)
	}
	if skipped {
		chunk.After = max(f.sent, 0)
	}
	if skipped || slices.ContainsFunc(events, func(e mvcc.Event) bool { return e.Span }) {
		// What is pending now, if it was not when the client was told.
		if err := s.sendPending(st, f, send); err != nil {
			return err
		}
	}
	if chunk.UpTo > f.sent {
		if err := s.sendPieces(st, f, chunk, events, skipped, send); err != nil {
			return err
		}
	}
	resolved, _ := s.cfg.Ranges.Resolved(f.rangeID)
	if f.caughtUp = f.caughtUp || skipped || f.sent >= resolved; !f.caughtUp {
		for i := range events {
			f.backlog += len(events[i].Kv.Key) + len(events[i].Kv.Value)
		}
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	for len(f.queue) > 0 && f.queue[0].chunk.UpTo <= f.sent {
		st.mu.bytes -= f.queue[0].bytes
		f.queue = f.queue[1:]
	}
	switch {
	case len(f.queue) > 0:
		f.behind = f.queue[0].chunk.After > f.sent
		f.caughtUp = f.caughtUp || !f.behind
		st.readyLocked(f)
	case f.sent < resolved:
		st.readyLocked(f)
	default:
		f.behind = false
	}
	return nil
}

func (s *Server) sendChunk(f *feed, c rangepb.FeedChunk, events []mvcc.Event, skipped bool, send func(*rangepb.FeedsResponse) error) error {
	m := &rangepb.Chunk{Span: &rangepb.KeySpan{Start: c.Span.Start, End: c.Span.End}, After: c.After, UpTo: c.UpTo, Events: s.packChunk(f, c, events), Skipped: skipped}
	if err := send(&rangepb.FeedsResponse{RangeId: f.rangeID, Body: &rangepb.FeedsResponse_Chunk{Chunk: m}}); err != nil {
		return err
	}
	f.sent = c.UpTo
	return nil
}

// sendPending tells the client what is pending, unless nothing is and it knows that.
func (s *Server) sendPending(st *feedStream, f *feed, send func(*rangepb.FeedsResponse) error) error {
	// The feed is marked before the read, or HistoryGrew would skip it if a deletion ends in between.
	st.mu.Lock()
	told := f.pending
	f.pending = true
	st.mu.Unlock()
	spans, err := s.cfg.Ranges.PendingOf(f.rangeID)
	if err != nil {
		return s.end(st, f, err, send)
	}
	st.mu.Lock()
	f.pending = len(spans) > 0
	st.mu.Unlock()
	if len(spans) == 0 && !told {
		return nil
	}
	return send(&rangepb.FeedsResponse{RangeId: f.rangeID, Body: &rangepb.FeedsResponse_Pending{Pending: rangewire.PendingOf(spans)}})
}

// errEnded: a feed has ended, and the client was told.
var errEnded = errors.New("host: the feed has ended")

// end ends a feed that cannot be served here, and says why: errEnded.
func (s *Server) end(st *feedStream, f *feed, err error, send func(*rangepb.FeedsResponse) error) error {
	st.mu.Lock()
	if f.canceled {
		st.mu.Unlock()
		return errEnded
	}
	f.canceled = true
	st.dropLocked(f)
	if st.mu.feeds[f.rangeID] == f {
		delete(st.mu.feeds, f.rangeID)
	}
	st.mu.Unlock()
	var re *rangepb.Error
	if !errors.As(err, &re) {
		re = &rangepb.Error{Kind: rangepb.Unresolved, RangeID: f.rangeID, Err: err}
	}
	if err := send(&rangepb.FeedsResponse{RangeId: f.rangeID, Body: &rangepb.FeedsResponse_Ended{Ended: rangewire.FailureOf(f.rangeID, re)}}); err != nil {
		return err
	}
	return errEnded
}
