package simulation

import (
	"context"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proxy/move"
)

// movedStream is the Watch stream of a moved client, which resumes as clientv3 does. It implements move.Local.
type movedStream struct {
	*arrival
	// watchers are by id, and nil once they are cancelled. StartRevision is where each would resume.
	watchers []*pb.WatchCreateRequest
	relayed  *move.Move
}

func newMovedStream(a *arrival, watchers int) *movedStream {
	return &movedStream{arrival: a, watchers: make([]*pb.WatchCreateRequest, watchers)}
}

func (s *movedStream) newWatcher() *pb.WatchCreateRequest {
	rng := s.w.rng
	first := rng.IntN(keyCount - 1)
	return &pb.WatchCreateRequest{
		Key: keyAt(first), RangeEnd: [][]byte{nil, {0}, keyAt(keyCount - 1)}[rng.IntN(3)],
		StartRevision: max(1, s.source.revision+1-rng.Int64N(2)*rng.Int64N(60)),
	}
}

// run uses one server until the switch, an interruption, or the client's reconnection.
func (s *movedStream) run(ctx context.Context, m *move.Move) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.relayed = m
	stream := m.NewStream(s)
	for id := range s.watchers {
		if s.watchers[id] == nil {
			s.watchers[id] = s.newWatcher()
		}
		stream.Add(int64(id), proto.CloneOf(s.watchers[id]), s.watchers[id].StartRevision)
	}
	for leaves := s.w.time.now + s.w.upTo(6*time.Second); s.w.time.now < leaves; {
		var current int64
		if s.w.rng.IntN(10) == 0 { // A request for progress, which is dropped after an error.
			current, _ = m.SourceRevision(ctx)
		}
		at, again, err := stream.Advance(ctx, current)
		if err == nil && at != nil {
			s.checkSwitch(at)
		}
		if err != nil || again == nil {
			return
		}
		if through, exact := stream.Through(current); exact {
			s.checkComplete(through)
		}
		background.WaitFor(ctx, again.Done())
	}
}

// due returns the events that a watcher still needs, up to a revision.
func (s *movedStream) due(w *pb.WatchCreateRequest, through int64) (events []*mvccpb.Event) {
	for _, v := range s.source.history[s.source.from(w.StartRevision):] {
		if v.Revision <= through && inInterval(v.Key, w.Key, w.RangeEnd) {
			events = append(events, eventOf(v))
		}
	}
	return events
}

func (s *movedStream) checkComplete(through int64) {
	for _, w := range s.watchers {
		if w != nil && len(s.due(w, through)) > 0 {
			s.w.failed(fmt.Errorf("the relayed watcher {%v} has passed revision %d without %v (R19)", w, through, s.due(w, through)))
		}
	}
}

func (s *movedStream) checkSwitch(at *move.Switch) {
	s.checkComplete(s.source.revision)
	if s.observe(); s.opened == nil { // Only a proxy or a node that has crashed since knows the open tenant.
		return
	}
	for _, w := range s.watchers {
		// A fenced tenant's revision goes on rising, but its clients do not see that.
		if w == nil || w.StartRevision > at.Final+1 {
			continue
		}
		s.w.sightings.count(continuedWatcher, true)
		if _, continues := tenancy.CutoverWatch(s.opened, w.StartRevision); !continues {
			s.w.failed(fmt.Errorf("the relayed watcher {%v} could not resume after the cutover {%v} (R19)", w, at.Cutover))
		}
	}
}

func (s *movedStream) Send(_ context.Context, r *pb.WatchResponse, _ bool) error {
	w, through := s.watchers[r.WatchId], r.Header.Revision
	if want := s.due(w, through); !slices.EqualFunc(r.Events, want, func(x, y *mvccpb.Event) bool { return proto.Equal(x, y) }) {
		s.w.failed(fmt.Errorf("the relayed watcher {%v} has got {%v}, want %v (R19)", w, r, want))
	}
	if len(r.Events) > 0 {
		s.w.sightings.count(relayedEvent, true)
		through = r.Events[len(r.Events)-1].Kv.ModRevision
	}
	w.StartRevision = through + 1
	return nil
}

// Compact needs a compaction of the source, or a fault that has kept its last events from the switch.
func (s *movedStream) Compact(id, revision int64) {
	w, at := s.watchers[id], s.relayed.Switch()
	compacted := w.StartRevision < revision && revision <= s.source.compacted
	if !compacted && (at == nil || revision != at.First || s.faultless) {
		s.w.failed(fmt.Errorf("the relayed watcher {%v} is cancelled at %d, and the source is compacted at %d (R19)", w, revision, s.source.compacted))
	}
	s.watchers[id] = nil
}

func (*movedStream) Empty(context.Context, *pb.WatchCreateRequest, int64) bool { return false }
