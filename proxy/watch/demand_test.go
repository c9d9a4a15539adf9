package watch

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func remoteRanges() (*Frontier, *Hub, *[]uint64) {
	f, changed := NewFrontier(), new([]uint64)
	f.OnDemand(func(d *rangepb.RangeDescriptor) bool { return d.RangeId != 1 })
	s := newService(f, Config{DemandChanged: func(ids []uint64) { *changed = append(*changed, ids...) }})
	s.Cut(&placementpb.Cut{First: true, Revision: 1, Descriptors: []*rangepb.RangeDescriptor{
		{RangeId: 1, End: []byte("b")}, {RangeId: 2, Start: []byte("b"), End: []byte("c")}, {RangeId: 3, Start: []byte("c")},
	}})
	s.Step()
	return f, s, changed
}

func writeCut(s *Hub, rangeID uint64, rev int64) {
	s.Cut(&placementpb.Cut{Revision: rev, Marks: []*placementpb.Mark{{RangeId: rangeID, Revision: rev}}})
}

// The hub's view may not have seen the cut that skipped a watcher's first event.
func TestWatcherReadsWhatWasSkipped(t *testing.T) {
	f, s, changed := remoteRanges()
	writeCut(s, 2, 2)
	if got := f.Complete(nil, nil); got != 2 {
		t.Fatalf("frontier %d, want 2: an unwatched range holds it back", got)
	}
	c := s.Open()
	c.Create(CreateRequest{Start: []byte("b1"), StartRevision: 2, Current: 2}, AdmitAll)
	if got := s.Stats().Behind; got != 1 {
		t.Errorf("%d watchers read history, want 1", got)
	}
	writeCut(s, 2, 3)
	if got := f.Complete(nil, nil); got != 2 || !slices.Equal(*changed, []uint64{2}) {
		t.Fatalf("frontier %d with the feeds %v, want 2 and [2]", got, *changed)
	}
	never := func(uint64) bool { return false }
	if s.Release(never); !f.Follows(2) {
		t.Error("a watched range lost its feed")
	}
	c.Close()
	if s.Release(func(uint64) bool { return true }); !f.Follows(2) {
		t.Error("a range that was to be kept lost its feed")
	}
	if s.Release(never); f.Follows(2) || f.Complete(nil, nil) != 3 {
		t.Errorf("after the last watcher: followed %t, frontier %d", f.Follows(2), f.Complete(nil, nil))
	}
}

// Demand belongs to keys: it outlasts merges and new subscriptions.
func TestDemandSurvivesLayoutChanges(t *testing.T) {
	f, s, _ := remoteRanges()
	s.Open().Create(CreateRequest{Start: []byte("c1"), Current: 1}, AdmitAll)
	left, merged := &rangepb.RangeDescriptor{RangeId: 4, End: []byte("b")}, &rangepb.RangeDescriptor{RangeId: 2, Start: []byte("b")}
	s.Cut(&placementpb.Cut{Revision: 1, Descriptors: []*rangepb.RangeDescriptor{merged}, Removed: []uint64{3}})
	if !f.Follows(2) {
		t.Error("the merged range has no feed")
	}
	s.Cut(&placementpb.Cut{First: true, Revision: 1, Descriptors: []*rangepb.RangeDescriptor{left, merged}})
	s.Release(func(uint64) bool { return false })
	if !f.Follows(2) || f.Follows(4) {
		t.Errorf("after a new subscription: watched range followed %t, other range %t", f.Follows(2), f.Follows(4))
	}
}

// A replica that lacks a lost write is still complete up to the cut before it.
func TestCompleteAtRemembersThePause(t *testing.T) {
	f, s, _ := remoteRanges()
	writeCut(s, 2, 2)
	for range quietTicks {
		f.Tick(10)
	}
	writeCut(s, 3, 50)
	writeCut(s, 2, 51)
	writeCut(s, 2, 60)
	for resolved, want := range map[int64]int64{1: 1, 2: 50, 51: 51, 60: 60} {
		if got := f.CompleteAt(2, resolved); got != want {
			t.Errorf("resolved %d: complete at %d, want %d", resolved, got, want)
		}
	}
}

func TestOnlyGroupsThatAFilterLacksReadWhatItOmits(t *testing.T) {
	_, s, _ := remoteRanges()
	watchFrom := func(key string, revision int64) *watcher {
		c := s.Open()
		c.Create(CreateRequest{Start: []byte(key), StartRevision: revision, Current: revision - 1}, AdmitAll)
		return c.stream.watchers[0]
	}
	span := rangepb.Span{Start: []byte("b"), End: []byte("c")}
	s.Loaded(span, 1)
	s.Step()
	known := watchFrom("b1", 2)
	filter := s.SpanDemand().Since(0, span, func(rangepb.Span) bool { return true })
	newer, elsewhere := watchFrom("b2", 2), watchFrom("c1", 2)
	s.Received(rangepb.FeedChunk{RangeID: 2, Span: span, After: 1, UpTo: 2, Filter: filter}, nil)
	beforeTheStep := watchFrom("b3", 2)
	writeCut(s, 2, 2)
	s.Step()
	for w, want := range map[*watcher]bool{
		known: false, newer: true, elsewhere: false, beforeTheStep: true, watchFrom("b4", 2): true, watchFrom("b5", 3): false,
	} {
		if got := w.state == stateAwaitingRead; got != want {
			t.Errorf("the watcher of %s is %v", w.start, w.state)
		}
	}
}
