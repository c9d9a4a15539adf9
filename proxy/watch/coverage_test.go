package watch

import (
	"fmt"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func spanOf(start, end string) rangepb.Span {
	s := rangepb.Span{Start: []byte(start)}
	if end != "" {
		s.End = []byte(end)
	}
	return s
}

func putOf(key string, revision int64) mvcc.Event {
	return mvcc.Event{Revision: revision, Kv: &mvccpb.KeyValue{Key: []byte(key), ModRevision: revision}}
}

// deletionOf is the event of the deletion of a span.
func deletionOf(start, end string, revision int64) mvcc.Event {
	e := mvcc.Event{Revision: revision, Delete: true, Span: true, Kv: &mvccpb.KeyValue{Key: []byte(start), ModRevision: revision}}
	e.SpanEnd = spanOf("", end).End
	return e
}

// What is new of a chunk is taken once, key by key, however chunks overlap in revisions
// and in keys; an earlier part that is missing is skipped.
func TestCoverageTakesWhatIsNew(t *testing.T) {
	c := newCoverage()
	for _, step := range []struct {
		what        string
		span        rangepb.Span
		after, upTo int64
		events      []mvcc.Event
		fresh       string
		complete    bool
		covered     string
	}{
		{"the first", spanOf("", ""), 0, 5, []mvcc.Event{putOf("a", 3), putOf("x", 5)}, "a@3 x@5", true, `["", end)=5`},
		{"the same again", spanOf("", ""), 0, 5, []mvcc.Event{putOf("a", 3), putOf("x", 5)}, "", true, `["", end)=5`},
		{"more of it", spanOf("", ""), 4, 6, []mvcc.Event{putOf("x", 5), putOf("y", 6)}, "y@6", true, `["", end)=6`},
		{"a part", spanOf("m", ""), 6, 9, []mvcc.Event{putOf("x", 8)}, "x@8", true, `["", "m")=6 ["m", end)=9`},
		{"what the part has", spanOf("", ""), 6, 8, []mvcc.Event{putOf("a", 7), putOf("x", 8)}, "a@7", true, `["", "m")=8 ["m", end)=9`},
		{"a gap in a part", spanOf("", ""), 9, 10, []mvcc.Event{putOf("a", 10), putOf("x", 10)}, "a@10 x@10", false, `["", end)=10`},
		{"another part", spanOf("m", ""), 10, 11, nil, "", true, `["", "m")=10 ["m", end)=11`},
		{"deletions of spans", spanOf("", ""), 10, 12, []mvcc.Event{deletionOf("b", "y", 11), deletionOf("c", "", 12)}, "b-m@11 c-m@12 m-@12", true, `["", end)=12`},
		{"in the middle", spanOf("f", "h"), 12, 13, nil, "", true, `["", "f")=12 ["f", "h")=13 ["h", end)=12`},
		{"over all", spanOf("", ""), 12, 14, []mvcc.Event{putOf("f", 13), putOf("h", 13), putOf("g", 14)}, "h@13 g@14", true, `["", end)=14`},
	} {
		fresh, skipped := c.take(&rangepb.FeedChunk{Span: step.span, After: step.after, UpTo: step.upTo}, step.events)
		var texts, covered []string
		for _, e := range fresh {
			text := fmt.Sprintf("%s@%d", e.Kv.Key, e.Revision)
			if e.Span {
				text = fmt.Sprintf("%s-%s@%d", e.Kv.Key, e.SpanEnd, e.Revision)
			}
			texts = append(texts, text)
		}
		c.segments.Each(func(s *segment) { covered = append(covered, fmt.Sprintf("%s=%d", s.span, s.upTo)) })
		if got := fmt.Sprint(texts); got != "["+step.fresh+"]" || skipped == step.complete {
			t.Errorf("%s: new are %s, complete %v; want [%s], %v", step.what, got, !skipped, step.fresh, step.complete)
		}
		if got := fmt.Sprint(covered); got != "["+step.covered+"]" {
			t.Errorf("%s: covered is %s, want [%s]", step.what, got, step.covered)
		}
		if err := checkOrder(&c.segments); err != nil {
			t.Errorf("%s: %v", step.what, err)
		}
	}
}

// A replica whose state has skipped entries, as after a snapshot of Raft or when it was
// loaded again after a shortage, goes on with a chunk that begins above what was taken:
// watchers read what is missing from the history, and get each event once.
func TestEventsThatAReplicaHasSkippedAreReadFromHistory(t *testing.T) {
	f := NewFrontier()
	history := &fakeHistory{}
	s := newService(f, Config{History: history})
	s.Cut(&placementpb.Cut{First: true, Revision: 2, Descriptors: []*rangepb.RangeDescriptor{{RangeId: 1, Epoch: 1}}, Marks: []*placementpb.Mark{{RangeId: 1, Revision: 2}}})
	s.Loaded(rangepb.Span{}, 2)
	s.Step()
	c := s.Open()
	defer c.Close()
	c.Create(CreateRequest{Start: []byte("a"), End: []byte("z"), Current: 2}, AdmitAll)
	for s.ReadHistory() {
		continue
	}
	apply := func(after, upTo int64, events ...mvcc.Event) {
		s.Cut(&placementpb.Cut{Revision: upTo, Marks: []*placementpb.Mark{{RangeId: 1, Revision: upTo}}})
		s.Applied(rangepb.FeedChunk{RangeID: 1, After: after, UpTo: upTo}, events)
	}
	history.events = []mvcc.Event{putOf("b", 3), putOf("c", 4), putOf("d", 5), putOf("e", 6)}
	apply(2, 3, history.events[0])
	apply(5, 6, history.events[3]) // (3, 5] was not applied here
	s.Step()
	for s.ReadHistory() {
		s.Step()
	}
	got := taken(c.stream)[0]
	if want := []string{"3 b", "4 c", "5 d", "6 e"}; !slices.Equal(got, want) {
		t.Errorf("the watcher got %q, want %q", got, want)
	}
}
