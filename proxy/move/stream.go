package move

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc/spans"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// maxProbes bounds the ranges of one stream that are read at the switch. The rest are taken to have keys.
const maxProbes = 256

// ErrInterrupted ends a stream whose watchers can resume.
var ErrInterrupted = status.Error(codes.Unavailable, "hawser: the tenant's move has interrupted this stream; resume the watch")

// Local is the server's side of a Watch stream. It has a twin of each relayed watcher, which gives that its id
// and takes over at the switch.
type Local interface {
	// Send sends events of the source to the client.
	Send(ctx context.Context, r *pb.WatchResponse, fragment bool) error
	// Compact cancels a twin as compacted. It does not block.
	Compact(id, revision int64)
	// Empty reports whether the tenant is known to have had no key in a watcher's range at a revision.
	Empty(ctx context.Context, r *pb.WatchCreateRequest, revision int64) bool
}

// Stream has the relayed watchers of one Watch stream. It belongs to the goroutine that sends.
type Stream struct {
	move  *Move
	local Local
	// watchers are those that get the source's events. Each is in current, which gets the recent ones, or in behind.
	watchers, behind map[int64]*watcher
	current          spans.Tree[*watcher]
	// backfill is nil unless one is in flight, for some of those behind.
	backfill *backfill
	// cancelled are those whose twins have yet to report their compaction.
	cancelled map[int64]bool
	// next is the first revision that some current watcher may lack, and latest the highest start of any watcher.
	next, latest int64
}

type watcher struct {
	*pb.WatchCreateRequest
	id         int64
	start, end []byte
	// from is a revision below which it needs nothing, even if the stream goes back for another watcher.
	from int64
	// resume is the lowest revision from which its client would watch again.
	resume int64
	batch  []*mvccpb.Event
}

// NewStream returns a stream without watchers.
func (m *Move) NewStream(local Local) *Stream {
	return &Stream{move: m, local: local, watchers: map[int64]*watcher{}, behind: map[int64]*watcher{}, cancelled: map[int64]bool{}}
}

// Add begins to relay for a watcher, from a revision of the source.
func (s *Stream) Add(id int64, r *pb.WatchCreateRequest, from int64) {
	w := &watcher{WatchCreateRequest: r, id: id, start: r.Key, from: from, resume: cmp.Or(r.StartRevision, from-1)}
	if len(w.start) == 0 {
		w.start = []byte{0}
	}
	w.end = rangepb.SpanOf(w.start, r.RangeEnd).End
	s.watchers[id], s.behind[id], s.latest = w, w, max(s.latest, r.StartRevision)
	recent, _ := s.move.history.newest()
	s.join(w, recent)
}

// join makes a watcher that is behind current, if it needs no event before the recent ones.
func (s *Stream) join(w *watcher, recent run) {
	if recent.from == 0 || w.from < recent.from {
		return
	}
	if w.from < s.next || len(s.behind) == len(s.watchers) {
		for _, other := range s.watchers {
			other.from = s.needs(other)
		}
		s.next = w.from
	}
	delete(s.behind, w.id)
	s.current.Set(w.start, w.end, uint64(w.id), w)
}

// needs returns the first revision that a watcher may lack.
func (s *Stream) needs(w *watcher) int64 {
	if s.behind[w.id] != nil {
		return w.from
	}
	return max(w.from, s.next)
}

// Remove forgets a watcher whose twin has ended, and reports whether it still got events.
func (s *Stream) Remove(id int64) (relayed bool) {
	delete(s.cancelled, id)
	w := s.watchers[id]
	if w == nil {
		return false
	}
	delete(s.watchers, id)
	if s.behind[id] == nil {
		s.current.Delete(w.start, w.end, uint64(id))
	}
	delete(s.behind, id)
	if w.StartRevision == s.latest && (s.latest >= s.next || len(s.behind) > 0) {
		s.latest = 0
		for _, other := range s.watchers {
			s.latest = max(s.latest, other.StartRevision)
		}
	}
	return true
}

func (s *Stream) cancel(w *watcher, compacted int64) {
	s.Remove(w.id)
	s.cancelled[w.id] = true
	s.local.Compact(w.id, compacted)
}

// Muted reports whether a twin's events and progress must be dropped, because its watcher has missed some. A
// negative id is that of progress for all watchers.
func (s *Stream) Muted(id int64) bool { return s.cancelled[id] || id < 0 && len(s.cancelled) > 0 }

// Through returns the revision up to which all watchers have their events. It is their progress only if exact is set.
// reached is a revision that the source is known to have.
func (s *Stream) Through(reached int64) (revision int64, exact bool) {
	recent, _ := s.move.history.newest()
	next := s.next
	if len(s.behind) == len(s.watchers) {
		next = math.MaxInt64
	}
	for _, w := range s.behind {
		next = min(next, w.from)
	}
	revision = min(next-1, max(recent.through, reached))
	return revision, len(s.watchers) > 0 && len(s.behind) == 0 && revision == next-1 && s.latest <= revision
}

// Advance sends the events that have arrived, and to the current watchers all up to a revision that the source has
// reached. After the switch it leaves every watcher to its twin, and returns the switch. again, unless nil, ends when
// there is more to do. ctx must last as long as the stream.
func (s *Stream) Advance(ctx context.Context, through int64) (_ *Switch, again context.Context, _ error) {
	h := s.move.history
	if len(s.watchers) == 0 {
		return s.move.Switch(), nil, nil
	}
	if through > 0 && s.move.Switch() == nil && h.await(ctx, through) != nil {
		return nil, nil, ErrInterrupted
	}
	recent, again := h.newest()
	if at := s.move.Switch(); at != nil {
		return at, nil, s.handOver(ctx, at)
	}
	if h.lasts.Err() != nil {
		return nil, nil, ErrInterrupted
	}
	err := s.send(ctx, recent)
	if s.backfill != nil {
		again = s.backfill.until(again)
	}
	return nil, again, err
}

// handOver lets a watcher continue only if it has all of the source's events.
func (s *Stream) handOver(ctx context.Context, at *Switch) error {
	if at.Cutover == nil {
		s.cancelCaches(ctx, at)
	}
	if err := s.drain(ctx, at.Final); err != nil && !errors.Is(err, ErrInterrupted) {
		return err
	}
	s.latest, s.backfill = 0, nil
	for _, w := range s.watchers {
		if s.needs(w) <= at.Final {
			s.cancel(w, at.First)
			continue
		}
		s.Remove(w.id)
		// Its client would resume in a history that the tenant lacks, unless it is told how far it has come.
		if c := at.Cutover; c != nil && (w.resume < c.First || w.resume == c.First && (!c.HasKeys || w.PrevKv)) {
			if err := s.local.Send(ctx, &pb.WatchResponse{Header: &pb.ResponseHeader{Revision: at.Final}, WatchId: w.id}, false); err != nil {
				return err
			}
		}
	}
	return nil
}

// cancelCaches is for a switch that gives every key a new mod revision, without an event. It cancels the watchers
// that may feed a cache of keys, whose clients must list them again.
func (s *Stream) cancelCaches(ctx context.Context, at *Switch) {
	probes := 0
	for _, w := range s.watchers {
		if len(w.RangeEnd) == 0 || slices.Contains(w.Filters, pb.WatchCreateRequest_NOPUT) {
			continue
		}
		if probes++; probes > maxProbes || !s.local.Empty(ctx, w.WatchCreateRequest, at.First) {
			s.cancel(w, at.First)
		}
	}
}

// drain returns when all watchers have their events up to the source's last revision.
func (s *Stream) drain(ctx context.Context, final int64) error {
	h := s.move.history
	for {
		lacking := false
		for _, w := range s.watchers {
			lacking = lacking || s.needs(w) <= final
		}
		if !lacking {
			return nil
		}
		if h.await(ctx, final) != nil {
			return ErrInterrupted
		}
		if s.backfill != nil && !background.WaitFor(ctx, s.backfill.done) {
			return ErrInterrupted
		}
		recent, _ := h.newest()
		if err := s.send(ctx, recent); err != nil {
			return err
		}
	}
}

// send sends what a backfill has found, and the recent events. It starts a backfill for the watchers that need older ones.
func (s *Stream) send(ctx context.Context, recent run) error {
	if s.backfill != nil && s.backfill.finished() {
		if err := s.endBackfill(ctx); err != nil {
			return err
		}
	}
	if recent.from == 0 { // The source has not answered yet.
		return nil
	}
	if s.next < recent.from && len(s.behind) < len(s.watchers) {
		for _, w := range s.watchers {
			if w.from = s.needs(w); w.from < recent.from && s.behind[w.id] == nil {
				s.current.Delete(w.start, w.end, uint64(w.id))
				s.behind[w.id] = w
			}
		}
		s.next = recent.from
	}
	if s.backfill == nil && len(s.behind) > 0 {
		s.nextBackfill(ctx, recent)
	}
	if len(s.behind) == len(s.watchers) || s.next > recent.through {
		return nil
	}
	from := s.next
	s.next = recent.through + 1
	return s.deliver(ctx, &s.current, recent.events[before(recent.events, from):], recent.through)
}

// nextBackfill makes the watchers current that can be, and starts to read for others.
func (s *Stream) nextBackfill(ctx context.Context, recent run) {
	byNeed := func(a, b *watcher) int { return cmp.Or(cmp.Compare(a.from, b.from), cmp.Compare(a.id, b.id)) }
	var waiting []*watcher
	for _, w := range slices.SortedFunc(maps.Values(s.behind), byNeed) {
		if s.join(w, recent); s.behind[w.id] != nil {
			waiting = append(waiting, w)
		}
	}
	if len(waiting) == 0 {
		return
	}
	if len(waiting) <= maxSeparate && s.move.history.filters() {
		waiting = waiting[:1]
	}
	s.backfill = s.move.history.startBackfill(ctx, waiting)
}

// endBackfill sends the events that the backfill has found, or cancels the watchers that need compacted ones.
func (s *Stream) endBackfill(ctx context.Context) error {
	b := s.backfill
	s.backfill = nil
	compacted, isCompacted := errors.AsType[compactedError](b.err)
	if b.err != nil && !isCompacted {
		return ErrInterrupted
	}
	if err := s.deliver(ctx, &b.byKey, b.found.events, b.found.through); err != nil {
		return err
	}
	for _, w := range b.watchers {
		switch {
		case s.watchers[w.id] != w:
		case w.from < int64(compacted):
			s.cancel(w, int64(compacted))
		case !isCompacted:
			w.from = max(w.from, b.found.through+1)
		}
	}
	return nil
}

// deliver sends events, which are complete up to a revision, to those of some watchers that want them.
func (s *Stream) deliver(ctx context.Context, to *spans.Tree[*watcher], events []*mvccpb.Event, through int64) error {
	if at := s.move.Switch(); at != nil { // A tenant's revision rises behind its fence, and somebody may have lifted that.
		events, through = events[:before(events, at.Final+1)], min(through, at.Final)
	}
	var due []*watcher
	for _, e := range events {
		filter := pb.WatchCreateRequest_NOPUT
		if e.Type == mvccpb.Event_DELETE {
			filter = pb.WatchCreateRequest_NODELETE
		}
		var bare *mvccpb.Event
		to.Stab(e.Kv.Key, func(w *watcher) {
			if e.Kv.ModRevision < w.from || slices.Contains(w.Filters, filter) || s.watchers[w.id] != w {
				return
			}
			if w.batch == nil {
				due = append(due, w)
			}
			if w.resume = e.Kv.ModRevision + 1; w.PrevKv {
				w.batch = append(w.batch, e)
				return
			}
			if bare == nil {
				bare = &mvccpb.Event{Type: e.Type, Kv: e.Kv}
			}
			w.batch = append(w.batch, bare)
		})
	}
	for _, w := range due {
		r := &pb.WatchResponse{Header: &pb.ResponseHeader{Revision: through}, WatchId: w.id, Events: w.batch}
		w.batch = nil
		if err := s.local.Send(ctx, r, w.Fragment); err != nil {
			return err
		}
	}
	return nil
}
