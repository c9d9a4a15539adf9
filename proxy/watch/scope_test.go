package watch

import (
	"context"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// The watched range is not in the scope yet, and no later event comes that would wake the watcher.
func TestWholeCutReleasesAnEventOutsideTheScope(t *testing.T) {
	_, s, _ := remoteRanges()
	s.Cut(&placementpb.Cut{Revision: 1, Scope: &placementpb.CutScope{Partial: true, Ranges: []uint64{1}}})
	c := s.Open()
	c.Create(CreateRequest{Start: []byte("b1"), Current: 1}, AdmitAll)
	noWait, cancel := context.WithCancel(t.Context())
	cancel()
	events := func() (n int) {
		s.Step()
		responses, _ := c.Next(noWait) // It fails if there are none.
		for _, r := range responses {
			n += len(r.events)
		}
		return n
	}
	s.Applied(rangepb.FeedChunk{RangeID: 2, Span: rangepb.Span{Start: []byte("b"), End: []byte("c")}, After: 1, UpTo: 2},
		[]mvcc.Event{{Revision: 2, Kv: &mvccpb.KeyValue{Key: []byte("b1"), CreateRevision: 2, ModRevision: 2, Version: 1}}})
	s.Cut(&placementpb.Cut{Revision: 2, Partial: true})
	if n := events(); n != 0 {
		t.Fatalf("%d events after a cut that says nothing about the range", n)
	}
	s.Cut(&placementpb.Cut{
		Revision: 2, Marks: []*placementpb.Mark{{RangeId: 2, Revision: 2}}, Scope: &placementpb.CutScope{Partial: true, Ranges: []uint64{1, 2}},
	})
	if n := events(); n != 1 {
		t.Errorf("%d events after the whole cut, want 1", n)
	}
}
