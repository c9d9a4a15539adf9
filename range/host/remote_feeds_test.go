package host

import (
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// finishingRanges writes out its pending deletions just after they have been listed.
type finishingRanges struct {
	ServedRanges
	pending  []mvcc.PendingSpan
	finished func()
}

func (r *finishingRanges) PendingOf(uint64) ([]mvcc.PendingSpan, error) {
	pending := r.pending
	if len(pending) > 0 {
		r.pending = nil
		r.finished()
	}
	return pending, nil
}

func (*finishingRanges) FeedChunk(id uint64, after int64, _ mvcc.EventsLimit) (rangepb.FeedChunk, []mvcc.Event, bool, error) {
	return rangepb.FeedChunk{RangeID: id, After: after, UpTo: after}, nil, false, nil
}

func (*finishingRanges) Resolved(uint64) (int64, bool) { return 1, true }

// A client that believes in a pending deletion holds back its watchers.
func TestADeletionThatEndsWhileItIsAnnouncedIsWithdrawn(t *testing.T) {
	ranges, kicked := new(finishingRanges), false
	s := NewServer(ServerConfig{ClusterID: 1, Ranges: ranges})
	ranges.finished = s.HistoryGrew
	session := s.OpenFeeds(func() { kicked = true })
	defer session.Close()
	var announced []bool
	flush := func() {
		for kicked {
			kicked = false
			if err := session.Flush(func(m *rangepb.FeedsResponse) error {
				if p := m.GetPending(); p != nil {
					announced = append(announced, proto.Size(p) > 0)
				}
				return nil
			}); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := session.Subscribe(&rangepb.FeedsRequest{ClusterId: 1, RangeId: 1, After: 1}); err != nil {
		t.Fatal(err)
	}
	flush()

	start, end := []byte("a"), []byte("b")
	ranges.pending = []mvcc.PendingSpan{{Start: start, End: end, Revision: 2}}
	s.Applied(rangepb.FeedChunk{RangeID: 1, After: 1, UpTo: 2}, []mvcc.Event{
		{Revision: 2, Delete: true, Span: true, SpanEnd: end, Kv: &mvccpb.KeyValue{Key: start, ModRevision: 2}},
	})
	flush()
	if !slices.Equal(announced, []bool{false, true, false}) || s.FeedsHavePending() {
		t.Errorf("whether a deletion is pending was announced as %v", announced)
	}
}

// bulkyRanges has one event of a chunk's size in each revision.
type bulkyRanges struct {
	finishingRanges
	resolved int64
}

func (r *bulkyRanges) Resolved(uint64) (int64, bool) { return r.resolved, true }

func (r *bulkyRanges) FeedChunk(id uint64, after int64, _ mvcc.EventsLimit) (rangepb.FeedChunk, []mvcc.Event, bool, error) {
	if after < 0 {
		return rangepb.FeedChunk{RangeID: id, UpTo: r.resolved}, nil, true, nil
	}
	kv := &mvccpb.KeyValue{Key: []byte("k"), Value: make([]byte, feedChunkBytes), CreateRevision: 1, ModRevision: after + 1, Version: 2}
	return rangepb.FeedChunk{RangeID: id, After: after, UpTo: after + 1}, []mvcc.Event{{Revision: after + 1, Kv: kv}}, false, nil
}

func TestALargeBacklogIsLeftToHistory(t *testing.T) {
	ranges, kicked, upTo := &bulkyRanges{resolved: 100}, false, int64(1)
	s := NewServer(ServerConfig{ClusterID: 1, Ranges: ranges})
	session := s.OpenFeeds(func() { kicked = true })
	defer session.Close()
	flush := func() (full int) {
		for kicked {
			kicked = false
			if err := session.Flush(func(m *rangepb.FeedsResponse) error {
				if c := m.GetChunk(); c != nil {
					if c.After != upTo {
						t.Errorf("a chunk after %d follows %d", c.After, upTo)
					}
					if upTo = c.UpTo; !c.Skipped {
						full++
					}
				}
				return nil
			}); err != nil {
				t.Fatal(err)
			}
		}
		return full
	}
	if err := session.Subscribe(&rangepb.FeedsRequest{ClusterId: 1, RangeId: 1, After: upTo}); err != nil {
		t.Fatal(err)
	}
	if full := flush(); full != maxBacklogBytes/feedChunkBytes || upTo != 100 {
		t.Errorf("the backlog came in %d chunks, up to %d", full, upTo)
	}
	ranges.resolved = 110
	s.Applied(rangepb.FeedChunk{RangeID: 1, After: 110, UpTo: 110}, nil)
	if full := flush(); full != 10 || upTo != 110 {
		t.Errorf("a later lag of 10 revisions came in %d chunks, up to %d", full, upTo)
	}
}
