package watch

import (
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// remoteRun is a tailRun whose only range is on another node.
type remoteRun struct {
	*tailRun
	service *Hub
}

var stoppedLimits = Limits{StreamBytes: 20_000, SearchedEvents: 20, BufferBytes: 1 << 20}

// stoppingWrites are enough for a stream to count as stopped.
const stoppingWrites = (stoppedAfter + 2) * 20

func newRemoteRun(t *testing.T) remoteRun {
	f := NewFrontier()
	f.OnDemand(func(*rangepb.RangeDescriptor) bool { return true })
	s := newService(f, Config{Limits: stoppedLimits, DemandChanged: func([]uint64) {}})
	s.Cut(&placementpb.Cut{First: true, Revision: 1, Descriptors: []*rangepb.RangeDescriptor{{RangeId: 1}}})
	s.Step()
	return remoteRun{&tailRun{Hub: s, t: t, history: &fakeHistory{}, last: 1}, s}
}

// feed makes n writes, of which the readers take each, and returns how many the feed has carried.
func (r remoteRun) feed(n int, readers ...*reader) (carried int) {
	for range n {
		r.last++
		rev, events := int64(r.last), putsOf(1000, r.last, r.last)
		r.history.events = append(r.history.events, events...)
		if r.frontier.Follows(1) {
			carried++
			r.service.Received(rangepb.FeedChunk{RangeID: 1, After: rev - 1, UpTo: rev}, events)
		}
		writeCut(r.service, 1, rev)
		r.Step()
		r.service.Release(func(uint64) bool { return false })
		runTasks(r.Hub, r.history)
		for _, s := range readers {
			s.read()
		}
	}
	return carried
}

func TestAStoppedStreamHoldsNoFeed(t *testing.T) {
	r := newRemoteRun(t)
	s := r.watch(2)
	for round := range 3 {
		r.feed(stoppingWrites)
		s.RequestProgress(int64(r.last))
		asked := int64(r.last)
		s.ProgressTick()
		if carried := r.feed(200); carried > 0 || r.tails.bytes() > 0 {
			t.Fatalf("the feed carries %d events for a stopped client, and %d bytes are kept", carried, r.tails.bytes())
		}
		for s.next <= asked {
			if s.progress > round || r.last > int(asked)+300 {
				t.Fatalf("at %d of %d it has %d answers to progress requests up to %d", s.next, r.last, s.progress, asked)
			}
			r.feed(1, s)
		}
		r.feed(100, s)
		reads := r.catchUp.reads
		if carried := r.feed(10, s); carried != 10 || r.catchUp.reads != reads || s.next != int64(r.last)+1 || s.progress != round+1 {
			t.Fatalf("once it reads, it is at %d of %d with %d answers, after %d events of the feed and %d reads", s.next, r.last, s.progress, carried, r.catchUp.reads-reads)
		}
	}
}

func TestAFeedLastsUntilItsLastWatcherStops(t *testing.T) {
	r := newRemoteRun(t)
	first, second := r.watch(2), r.watch(2)
	if carried := r.feed(2*stoppingWrites, second); carried != 2*stoppingWrites || r.catchUp.reads > 0 {
		t.Errorf("beside a stopped client, the feed carries %d events, and history is read %d times", carried, r.catchUp.reads)
	}
	if r.feed(stoppingWrites); r.feed(1) > 0 {
		t.Error("the feed outlasts both")
	}
	if r.feed(100, first, second); first.next != int64(r.last)+1 || second.next != first.next {
		t.Errorf("they come to %d and %d of %d", first.next, second.next, r.last)
	}
}

// Without its feed, a compaction could cancel a watcher that has missed nothing.
func TestAWatcherOfAStoppedStreamHoldsItsFeedUntilItHasAnEvent(t *testing.T) {
	r := newRemoteRun(t)
	r.watch(2).Create(CreateRequest{Start: []byte("k300"), Current: 1, Progress: true})
	if carried := r.feed(400); carried < 299 || carried > 320 {
		t.Errorf("the feed carries %d events, and the second watcher's is the 299th", carried)
	}
}

func TestWatchersOfAStoppedStreamCanEnd(t *testing.T) {
	r := newRemoteRun(t)
	canceled, closed := r.watch(2), r.watch(2)
	closed.Create(CreateRequest{Start: []byte("k"), End: []byte("m"), Current: 1, PrevKV: true, Progress: true})
	r.feed(stoppingWrites)
	if closed.ProgressTick(); r.groups.previous.Overlaps(rangepb.Span{}) || r.service.Stats().Stopped != 2 {
		t.Errorf("previous versions are still wanted, or not both have stopped: %+v", r.service.Stats())
	}
	canceled.Cancel(0, int64(r.last))
	closed.Close()
	carried := r.feed(10, canceled, closed)
	if stats := r.service.Stats(); carried > 0 || stats.Watchers+stats.Behind+stats.Stopped > 0 {
		t.Errorf("the feed carries %d events for %+v", carried, stats)
	}
}

// A node without watchers trims its buffer in every step.
func TestLookingForStoppedStreamsIsFreeWhileNoneLags(t *testing.T) {
	r := newRemoteRun(t)
	if n := testing.AllocsPerRun(10, func() { r.retention.needed() }); n > 0 {
		t.Errorf("%v allocations", n)
	}
}
