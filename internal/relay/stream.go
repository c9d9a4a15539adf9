package relay

import (
	"bytes"
	"context"
	"errors"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/mvcc/spans"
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
	// watchers are those that get the source's events. byKey has the same.
	watchers map[int64]*watcher
	byKey    spans.Tree[*watcher]
	// cancelled are those whose twins have yet to report their compaction.
	cancelled map[int64]bool
	// next is the first revision that some watcher may lack, and latest the highest start of one.
	next, latest int64
}

type watcher struct {
	*pb.WatchCreateRequest
	id         int64
	start, end []byte
	// from is a revision below which it needs nothing, even if the stream goes back for another watcher.
	from  int64
	batch []*mvccpb.Event
}

// NewStream returns a stream without watchers.
func (m *Move) NewStream(local Local) *Stream {
	return &Stream{move: m, local: local, watchers: map[int64]*watcher{}, cancelled: map[int64]bool{}}
}

// Add begins to relay for a watcher, from a revision of the source.
func (s *Stream) Add(id int64, r *pb.WatchCreateRequest, from int64) {
	w := &watcher{WatchCreateRequest: r, id: id, start: r.Key, end: r.RangeEnd, from: from}
	if len(w.start) == 0 {
		w.start = []byte{0}
	}
	if len(w.end) == 0 {
		w.end = slices.Concat(w.start, []byte{0})
	} else if bytes.Equal(w.end, []byte{0}) {
		w.end = nil
	}
	if from < s.next || len(s.watchers) == 0 {
		for _, other := range s.watchers {
			other.from = max(other.from, s.next)
		}
		s.next = from
	}
	s.watchers[id], s.latest = w, max(s.latest, r.StartRevision)
	s.byKey.Set(w.start, w.end, uint64(id), w)
}

// Remove forgets a watcher whose twin has ended, and reports whether it still got events.
func (s *Stream) Remove(id int64) (relayed bool) {
	delete(s.cancelled, id)
	w := s.watchers[id]
	if w == nil {
		return false
	}
	delete(s.watchers, id)
	s.byKey.Delete(w.start, w.end, uint64(id))
	if w.StartRevision == s.latest && s.latest >= s.next {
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
	recent, _ := s.move.History.newest()
	revision = min(s.next-1, max(recent.through, reached))
	return revision, len(s.watchers) > 0 && revision == s.next-1 && s.latest <= revision
}

// Advance sends the events that have arrived, and all up to a revision that the source has reached. After the switch
// it leaves every watcher to its twin, and returns the switch. again, unless nil, ends when there is more to do.
func (s *Stream) Advance(ctx context.Context, through int64) (_ *Switch, again context.Context, _ error) {
	if len(s.watchers) == 0 {
		return s.move.Switch(), nil, nil
	}
	recent, again := s.move.History.newest()
	if at := s.move.Switch(); at != nil {
		return at, nil, s.handOver(ctx, at)
	}
	if s.move.History.lasts.Err() != nil {
		return nil, nil, ErrInterrupted
	}
	return nil, again, s.send(ctx, max(through, recent.through))
}

// handOver lets a watcher continue only if it has all of the source's events. The switch gives every key a new mod
// revision without an event, so a watcher that may feed a cache of keys is cancelled too: its client must list them again.
func (s *Stream) handOver(ctx context.Context, at *Switch) error {
	probes := 0
	for _, w := range s.watchers {
		if len(w.RangeEnd) == 0 || slices.Contains(w.Filters, pb.WatchCreateRequest_NOPUT) {
			continue
		}
		if probes++; probes > maxProbes || !s.local.Empty(ctx, w.WatchCreateRequest, at.First) {
			s.cancel(w, at.First)
		}
	}
	if err := s.send(ctx, at.Final); err != nil && !errors.Is(err, ErrInterrupted) {
		return err
	}
	s.latest = 0
	for _, w := range s.watchers {
		if max(w.from, s.next) <= at.Final {
			s.cancel(w, at.First)
		} else {
			s.Remove(w.id)
		}
	}
	return nil
}

// send sends all events up to a revision, and perhaps more.
func (s *Stream) send(ctx context.Context, target int64) error {
	for len(s.watchers) > 0 && s.next <= target {
		events, through, err := s.move.History.read(ctx, s.next)
		if compacted, ok := errors.AsType[compactedError](err); ok {
			s.skipTo(int64(compacted))
			continue
		} else if err != nil {
			return ErrInterrupted
		}
		if at := s.move.Switch(); at != nil { // A tenant's revision rises behind its fence, and somebody may have lifted that.
			if s.next > at.Final {
				return nil
			}
			events, through = events[:before(events, at.Final+1)], min(through, at.Final)
		}
		if err := s.deliver(ctx, events, through); err != nil {
			return err
		}
	}
	return nil
}

// skipTo cancels the watchers that need a revision below the source's compacted one.
func (s *Stream) skipTo(compacted int64) {
	next := int64(math.MaxInt64)
	for _, w := range s.watchers {
		if w.from < compacted {
			s.cancel(w, compacted)
		} else {
			next = min(next, w.from)
		}
	}
	s.next = next
}

func (s *Stream) deliver(ctx context.Context, events []*mvccpb.Event, through int64) error {
	var due []*watcher
	for _, e := range events {
		filter := pb.WatchCreateRequest_NOPUT
		if e.Type == mvccpb.Event_DELETE {
			filter = pb.WatchCreateRequest_NODELETE
		}
		var bare *mvccpb.Event
		s.byKey.Stab(e.Kv.Key, func(w *watcher) {
			if e.Kv.ModRevision < w.from || slices.Contains(w.Filters, filter) {
				return
			}
			if w.batch == nil {
				due = append(due, w)
			}
			if w.PrevKv {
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
	s.next = through + 1
	return nil
}
