package remote

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// Watch takes what feeds bring: proxy/watch.Hub, and the frontier below it. No method
// blocks.
type Watch interface {
	// Taken returns up to which revision the events of a span were taken.
	Taken(span rangepb.Span) int64
	// Applied takes a chunk.
	Received(c rangepb.FeedChunk, events []mvcc.Event)
	// Loaded says that the events of a span up to a revision are history.
	Loaded(span rangepb.Span, upTo int64)
	// HistoryGrew says that EventsComplete may have grown.
	HistoryGrew()
	// SpanDemand returns the spans whose events the feeds carry.
	SpanDemand() *watch.SpanDemand
	// PreviousDemand returns the spans whose feeds carry previous versions.
	PreviousDemand() *watch.PreviousDemand
}

// Feeds follows the ranges that have no replica on this node: it asks one of the nodes that
// have one for the feed of each, all of a node on one stream, and goes to another at the
// revision it has come to when contact is lost, when the node says that it cannot, or when
// it is told that the feed lags (Move). Chunks are statements of keys, so it does not matter
// where the next one comes from, nor whether some come twice (R6). All methods are safe for
// concurrent use, and none blocks but Close.
type Feeds struct {
	r     *Ranges
	watch Watch
	// wanted reports whether a remote range needs its feed.
	wanted func(rangeID uint64) bool
	log    *zap.Logger

	mu struct {
		sync.Mutex
		feeds   map[uint64]*feed
		streams map[uint64]*feedStream
		// previousVersion is that of the PreviousDemand when the feeds were last compared with it.
		previousVersion uint64
		// ticks counts those since the filters were reviewed.
		ticks int
	}
}

// NewFeeds returns the feeds of the ranges that are elsewhere and wanted; they end with r.
// It is called before the first View of r.
func NewFeeds(r *Ranges, watch Watch, wanted func(rangeID uint64) bool, logger *zap.Logger) *Feeds {
	r.watch = watch
	f := &Feeds{r: r, watch: watch, wanted: wanted, log: logger}
	f.mu.feeds, f.mu.streams = make(map[uint64]*feed), make(map[uint64]*feedStream)
	watch.SpanDemand().Added = f.spanWatched
	return f
}

// Cut takes a cut of the node's subscription, after the frontier has.
func (f *Feeds) Cut(c *placementpb.Cut) {
	if !c.First && len(c.Descriptors) == 0 && len(c.Removed) == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, id := range c.Removed {
		f.dropLocked(id)
	}
	if c.First {
		named := make(map[uint64]bool, len(c.Descriptors))
		for _, d := range c.Descriptors {
			named[d.RangeId] = true
		}
		for _, id := range f.feedsLocked(func(id uint64, _ *feed) bool { return !named[id] }) {
			f.dropLocked(id)
		}
	}
	for _, d := range c.Descriptors {
		f.followLocked(d)
	}
}

// Lost says that Ranges.Lose was called for a range: its feed goes on from another node.
func (f *Feeds) Lost(d *rangepb.RangeDescriptor) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.followLocked(d)
}

// Tick switches the ranges whose replica here has caught up to their local feeds. Those that
// have not after patience ticks are nudged. The filters are reviewed once in that time.
func (f *Feeds) Tick(patience int) {
	switched, overdue := f.r.places.tick(patience)
	f.mu.Lock()
	for _, d := range switched {
		if !f.r.needsFeed(d.RangeId) {
			f.dropLocked(d.RangeId)
		}
	}
	f.followPreviousLocked()
	f.mu.ticks++
	if f.mu.ticks >= patience {
		f.mu.ticks = 0
		f.reviewFiltersLocked()
	}
	for _, s := range f.mu.streams { // in any order: each by itself
		s.inflow.tick(patience)
	}
	f.mu.Unlock()
	if len(switched) > 0 {
		f.watch.HistoryGrew() // the pending deletions of those feeds no longer count
	}
	for _, id := range overdue {
		f.r.Nudge(id)
	}
	for _, d := range f.r.tickSuspects(patience) {
		f.CheckLag(d.RangeId, f.watch.Taken(d.Span()))
	}
}

func (f *Feeds) followLocked(d *rangepb.RangeDescriptor) {
	if !f.r.needsFeed(d.RangeId) || !f.wanted(d.RangeId) {
		f.dropLocked(d.RangeId)
		return
	}
	x := f.mu.feeds[d.RangeId]
	if x == nil {
		x = &feed{widest: d.Span()}
		f.mu.feeds[d.RangeId] = x
	}
	// After a merge, less may have been taken of the new keys than of the old ones.
	merged := x.desc != nil && !x.desc.Span().Covers(d.Span())
	x.desc = d
	if !x.widest.Covers(d.Span()) {
		x.widest = d.Span()
	}
	if merged || x.node == 0 || d.ReplicaOn(x.node) == nil {
		f.askLocked(d.RangeId, x)
	}
}

func (f *Feeds) dropLocked(id uint64) {
	x := f.mu.feeds[id]
	if x == nil {
		return
	}
	delete(f.mu.feeds, id)
	f.cancelLocked(x.node, id)
}

// askLocked asks the node whose turn it is for a feed, and ends the feed's rest. It passes over the
// nodes that are backing off, unless all are.
func (f *Feeds) askLocked(id uint64, x *feed) {
	x.resting = false
	x.filter = filter{}
	x.asks++
	old := x.node
	x.node = 0
	nodes := x.sources(f.r.cfg.NodeID)
	if len(nodes) == 0 {
		return // the next descriptor may name some
	}
	for last := x.turn + len(nodes); ; x.turn++ {
		x.node = nodes[(x.first(nodes, f.r.cfg.NodeID)+x.turn)%len(nodes)]
		if s := f.mu.streams[x.node]; s == nil || !s.backingOff || x.turn == last {
			break
		}
	}
	if old != x.node {
		x.stays = 0
		f.cancelLocked(old, id)
	}
	f.wantLocked(x.node, id)
}

// cancelLocked ends the feed of a range from a node, if there is an open stream to say so.
func (f *Feeds) cancelLocked(node, id uint64) {
	if s := f.mu.streams[node]; s != nil && s.kick != nil {
		f.wantLocked(node, id)
	}
}

// wantLocked has the stream of a node look at what is wanted of a range.
func (f *Feeds) wantLocked(node, id uint64) {
	s := cmp.Or(f.mu.streams[node], &feedStream{f: f, node: node})
	f.mu.streams[node], s.wanted = s, append(s.wanted, id)
	s.flushLocked()
}

// Move has the feed of a range come from another replica, if there is one: this one lags. A feed on a
// busy stream stays for a while, unless CheckLag finds its replica behind.
func (f *Feeds) Move(rangeID uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch x := f.mu.feeds[rangeID]; {
	case x == nil:
	case f.onBusyStreamLocked(x):
		x.stays++
	default:
		x.turn++
		f.askLocked(rangeID, x)
	}
	if d := f.r.stalled(rangeID); d != nil {
		f.followLocked(d)
	}
}

// askLater asks the next node for a feed that this one has declined: after a while, unless one is asked before then.
func (f *Feeds) askLater(id, node uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	x := f.mu.feeds[id]
	if x == nil || !x.awaits(node) {
		return
	}
	x.resting, x.declines, x.turn = true, x.declines+1, x.turn+1
	asks := x.asks
	f.afterBackoff(x.declines, func() {
		if f.mu.feeds[id] == x && x.asks == asks {
			f.askLocked(id, x)
		}
	})
}

// afterBackoff calls do with the lock held, unless the feeds have ended by then.
func (f *Feeds) afterBackoff(failures int, do func()) {
	f.r.cfg.After(feedBackoff(failures), func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.r.ctx.Err() == nil {
			do()
		}
	})
}

// Ended moves the feeds of a broken stream to other replicas. Its node gets no other stream until
// its backoff is over, however many feeds want one.
func (s *feedStream) Ended(err error) {
	f := s.f
	if f.r.ctx.Err() != nil {
		return
	}
	f.log.Info("event stream from peer ended", zap.Stringer("node", placementpb.NodeID(s.node)), zap.Error(err))
	f.mu.Lock()
	defer f.mu.Unlock()
	next := &feedStream{f: f, node: s.node, failures: s.failures + 1, backingOff: true}
	f.mu.streams[s.node] = next
	f.afterBackoff(next.failures, func() {
		next.backingOff = false
		next.flushLocked()
	})
	for _, id := range f.feedsLocked(func(_ uint64, x *feed) bool { return x.awaits(s.node) }) {
		f.mu.feeds[id].turn++
		f.askLocked(id, f.mu.feeds[id])
	}
}

// feedsLocked returns the ranges whose feeds match, in ascending order.
func (f *Feeds) feedsLocked(match func(id uint64, x *feed) bool) (ids []uint64) {
	for id, x := range f.mu.feeds {
		if match(id, x) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// request is what is wanted of a node for a range.
func (f *Feeds) request(id, node uint64) *rangepb.FeedsRequest {
	m := &rangepb.FeedsRequest{ClusterId: f.r.cfg.ClusterID, RangeId: id}
	f.mu.Lock()
	x := f.mu.feeds[id]
	if x == nil || x.node != node {
		f.mu.Unlock()
		m.Cancel = true
		return m
	}
	span := x.desc.Span()
	x.previous = f.watch.PreviousDemand().Overlaps(span)
	m.Epoch, m.Previous = x.desc.Epoch, x.previous
	m.Filter = x.filter.next(f.watch.SpanDemand(), span)
	f.mu.Unlock()
	if m.After = f.watch.Taken(span); m.After == 0 {
		m.After = -1
	}
	return m
}

// Receive takes a message of the node.
func (s *feedStream) Receive(m *rangepb.FeedsResponse) {
	f, id, node := s.f, m.GetRangeId(), s.node
	f.mu.Lock()
	s.failures = 0
	s.inflow.current += len(m.GetChunk().GetEvents())
	x := f.mu.feeds[id]
	if x == nil || x.node != node {
		f.mu.Unlock()
		return // it is not wanted from there any more
	}
	widest := x.widest
	f.mu.Unlock()
	var err error
	switch body := m.GetBody().(type) {
	case *rangepb.FeedsResponse_Chunk:
		err = f.takeChunk(id, widest, body.Chunk)
		if err == nil {
			f.mu.Lock()
			x.declines, x.stays = 0, 0
			f.mu.Unlock()
		}
	case *rangepb.FeedsResponse_Pending:
		err = f.takePending(x, body.Pending)
	case *rangepb.FeedsResponse_Ended:
		err = rangewire.ErrorOf(body.Ended)
	default:
		err = rangewire.ErrMalformed
	}
	if err == nil {
		return
	}
	if errors.Is(err, rangewire.ErrMalformed) {
		f.log.Error("peer sent a malformed event feed", zap.Stringer("node", placementpb.NodeID(node)), zap.Uint64("range", id), zap.Error(err))
	}
	f.askLater(id, node)
}

// takeChunk takes a chunk whose events all lie where it says.
func (f *Feeds) takeChunk(id uint64, widest rangepb.Span, m *rangepb.Chunk) error {
	span, err := rangewire.SpanOf(m.GetSpan())
	if err != nil {
		return err
	}
	c := rangepb.FeedChunk{RangeID: id, Span: span, After: m.GetAfter(), UpTo: m.GetUpTo(), Filter: m.GetFilter()}
	events, err := rangewire.DecodeEvents(m.GetEvents())
	if err != nil {
		return err
	}
	if !widest.Covers(span) && span.Covers(widest) {
		// The replica has not applied a split that came before this node followed the range.
		return failed(rangepb.Unresolved, id, nil)
	}
	if c.After < 0 || c.UpTo < c.After || !widest.Covers(span) {
		return fmt.Errorf("%w: chunk of %v from %d to %d", rangewire.ErrMalformed, span, c.After, c.UpTo)
	}
	for i := range events {
		e := &events[i]
		if e.Revision <= c.After || e.Revision > c.UpTo || !span.Contains(e.Kv.Key) ||
			e.Span && !span.Covers(rangepb.Span{Start: e.Kv.Key, End: e.SpanEnd}) {
			return fmt.Errorf("%w: event of %q at %d in a chunk of %v from %d to %d", rangewire.ErrMalformed, e.Kv.Key, e.Revision, span, c.After, c.UpTo)
		}
	}
	if !f.r.admitChunk(id, c.UpTo) {
		return nil
	}
	if m.GetSkipped() {
		f.watch.Loaded(span, c.UpTo)
		return nil
	}
	f.watch.Received(c, events)
	return nil
}

func (f *Feeds) takePending(x *feed, m *rangepb.Pending) error {
	pending, err := rangewire.PendingSpansOf(m)
	if err != nil {
		return err
	}
	f.mu.Lock()
	before := len(x.pending)
	x.pending = pending
	f.mu.Unlock()
	if before > 0 {
		f.watch.HistoryGrew()
	}
	return nil
}

// EventsComplete returns the revision up to which the history of the ranges that are
// elsewhere has all events above after of the keys of [start, end), end empty for the end
// of the keyspace, as far as they were told.
func (f *Feeds) EventsComplete(start, end []byte, after int64) int64 {
	complete := int64(math.MaxInt64)
	if f.r.elsewhere.Load() == 0 {
		return complete
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	// In any order: the least of all.
	for _, x := range f.mu.feeds {
		for i := range x.pending {
			p := &x.pending[i]
			if p.Revision > after && (rangepb.Span{Start: p.Start, End: p.End}).Overlaps(rangepb.Span{Start: start, End: end}) {
				complete = min(complete, p.Revision-1)
			}
		}
	}
	return complete
}

// PendingSpans returns the number of deletions that are told of and not written out.
func (f *Feeds) PendingSpans() (n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	// In any order: counted.
	for _, x := range f.mu.feeds {
		n += len(x.pending)
	}
	return n
}

// comparePlaces compares by (revision, sub).
func comparePlaces(a, b mvcc.Place) int {
	return cmp.Or(cmp.Compare(a.Revision, b.Revision), cmp.Compare(a.Sub, b.Sub))
}

func compareStarts(a, b rangepb.Span) int { return bytes.Compare(a.Start, b.Start) }
