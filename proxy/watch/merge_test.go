package watch

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// A merged range is complete only as far as its slower half. Watchers of the faster half have
// already been sent more, and must get each event once all the same.
func TestMergeWithALaggingRangeTakesNoWatcherBack(t *testing.T) {
	left, right := spanOf("", "m"), spanOf("m", "")
	events := []mvcc.Event{putOf("a", 2), putOf("x", 3), putOf("y", 4)}
	watch := CreateRequest{Start: []byte("x"), End: []byte("z"), StartRevision: 2, Current: 1}
	for name, c := range map[string]struct {
		afterMerge func(*Hub, *Client)
		want       map[int64][]string
	}{
		"a watcher falls back to history": {
			func(s *Hub, _ *Client) { s.Loaded(left, 2) },
			map[int64][]string{0: {"3 x", "4 y"}},
		},
		"another watcher joins": {
			func(s *Hub, c *Client) {
				c.Create(watch, AdmitAll)
				s.Applied(rangepb.FeedChunk{RangeID: 1, Span: left, After: 1, UpTo: 2}, events[:1])
			},
			map[int64][]string{0: {"3 x", "4 y"}, 1: {"3 x", "4 y"}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newService(NewFrontier(), Config{History: &fakeHistory{events: events}})
			settle := func() {
				for s.Step(); s.ReadHistory(); s.Step() {
				}
			}
			s.Loaded(rangepb.Span{}, 1)
			s.Cut(&placementpb.Cut{First: true, Revision: 1, Descriptors: []*rangepb.RangeDescriptor{
				{RangeId: 1, End: left.End}, {RangeId: 2, Start: right.Start},
			}})
			settle()
			client := s.Open()
			defer client.Close()
			client.Create(watch, AdmitAll)
			s.Cut(&placementpb.Cut{Revision: 3, Marks: []*placementpb.Mark{{RangeId: 1, Revision: 2}, {RangeId: 2, Revision: 3}}})
			s.Applied(rangepb.FeedChunk{RangeID: 2, Span: right, After: 1, UpTo: 3}, events[1:2])
			settle()

			s.Cut(&placementpb.Cut{
				Revision: 3, Descriptors: []*rangepb.RangeDescriptor{{RangeId: 1}}, Removed: []uint64{2},
				Marks: []*placementpb.Mark{{RangeId: 1, Revision: 3}},
			})
			settle()
			c.afterMerge(s, client)
			settle()
			s.Applied(rangepb.FeedChunk{RangeID: 1, Span: left, After: 2, UpTo: 3}, nil)
			s.Cut(&placementpb.Cut{Revision: 4, Marks: []*placementpb.Mark{{RangeId: 1, Revision: 4}}})
			s.Applied(rangepb.FeedChunk{RangeID: 1, After: 3, UpTo: 4}, events[2:])
			settle()

			got := taken(client.stream)
			for id, want := range c.want {
				if !slices.Equal(got[id], want) {
					t.Errorf("watcher %d got %q, want %q", id, got[id], want)
				}
			}
		})
	}
}
