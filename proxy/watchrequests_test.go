package proxy

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/watch"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// queriedStream is a Watch call whose queries the test answers. It runs in a synctest bubble.
type queriedStream struct {
	*watchCall
	answers chan int64
	queries atomic.Int64
	// known: the node knows that the revision is 1.
	known atomic.Bool
}

func openQueriedStream(t *testing.T, requests int) *queriedStream {
	return openLimitedStream(t, requests, watch.Limits{})
}

func openLimitedStream(t *testing.T, requests int, limits watch.Limits) *queriedStream {
	s := &queriedStream{
		watchCall: &watchCall{ctx: t.Context(), requests: make(chan *pb.WatchRequest, requests), responses: make(chan *pb.WatchResponse, requests)},
		answers:   make(chan int64),
	}
	service := newWatchService(watch.NewFrontier(), watch.Config{Limits: limits})
	t.Cleanup(startWatch(service))
	service.Cut(&placementpb.Cut{Revision: 1, First: true, Descriptors: []*rangepb.RangeDescriptor{{RangeId: 1}}})
	server := newWatchServer(watchConfig{
		Service: service,
		Known:   func() (int64, bool) { return 1, s.known.Load() },
		Current: func(ctx context.Context, _ uint64) (int64, int64, error) {
			s.queries.Add(1)
			select {
			case revision := <-s.answers:
				return revision, 0, nil
			case <-ctx.Done():
				return 0, 0, ctx.Err()
			}
		},
	})
	go func() { _ = server.Watch(s.watchCall) }() // it ends with the test's context
	return s
}

func (s *queriedStream) create(id int64, key []byte) {
	s.requests <- &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{WatchId: id, Key: key}}}
}

// answer answers the query in flight, once the server has read all that it can.
func (s *queriedStream) answer(revision int64) {
	synctest.Wait()
	s.answers <- revision
	synctest.Wait()
}

func TestPipelinedWatchRequestsShareQueries(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const requests = 2000
		s := openQueriedStream(t, requests)
		for id := int64(1); id <= requests/2; id++ {
			s.create(id, []byte("k"))
			s.requests <- &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}}
		}
		close(s.requests)
		for len(s.responses) < requests {
			s.answer(1)
		}
		for i := range int64(requests) {
			if r := <-s.responses; r.WatchId != i/2+1 || r.Created != (i%2 == 0) || r.Canceled == r.Created {
				t.Fatalf("response %d is %v", i, r)
			}
		}
		if n := s.queries.Load(); n > requests/50 {
			t.Errorf("%d requests took %d queries", requests, n)
		}
	})
}

func TestWatchRequestTakesNoAnswerToAnEarlierQuery(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := openQueriedStream(t, 2)
		s.create(1, []byte("k"))
		synctest.Wait()
		s.create(2, []byte("k"))
		for _, revision := range []int64{5, 9} {
			s.answer(revision)
			if r := <-s.responses; r.Header.Revision != revision || len(s.responses) > 0 {
				t.Fatalf("the answer %d gave %v and %d more responses", revision, r, len(s.responses))
			}
		}
	})
}

func TestWatchStreamReadsLittleAhead(t *testing.T) {
	for keyBytes, most := range map[int]int{1: 300, 1 << 20: 1} {
		bubble.Test(t, func(t *testing.T) {
			const requests = 1000
			s, key := openQueriedStream(t, requests), make([]byte, keyBytes)
			for range requests {
				s.create(0, key)
			}
			synctest.Wait()
			if read := requests - len(s.requests); read > most {
				t.Errorf("the server holds %d requests with keys of %d bytes", read, keyBytes)
			}
		})
	}
}

func TestBatchQueryChecksEachPermit(t *testing.T) {
	const stale, unchecked = 7, placementpb.Unchecked
	var asked []uint64
	b := batchQuery{ask: func(_ context.Context, permit uint64) (int64, int64, error) {
		if asked = append(asked, permit); permit == stale {
			return 0, 0, router.ErrStalePermit
		}
		return 1, 0, nil
	}}
	for _, permit := range []uint64{unchecked, unchecked, stale, stale, 8, unchecked, 8, 9} {
		if _, _, err := b.current(t.Context(), permit); (err != nil) != (permit == stale) {
			t.Errorf("permit %d: error %v", permit, err)
		}
	}
	if want := []uint64{unchecked, stale, stale, 8, 9}; !slices.Equal(asked, want) {
		t.Errorf("asked with the permits %v, want %v", asked, want)
	}
}

func TestEachProgressRequestWaitsForAQuery(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const requests = 100
		s := openQueriedStream(t, requests)
		for range requests {
			s.requests <- &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}
		}
		close(s.answers)
		synctest.Wait()
		if n := s.queries.Load(); n != requests {
			t.Errorf("%d progress requests took %d queries", requests, n)
		}
	})
}

func TestWatchBatchAsksAgainAfterWaitingForItsClient(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		// Any response fills this stream, and the client buffers one.
		s := openLimitedStream(t, 1, watch.Limits{StreamBytes: 1})
		for id := range int64(4) {
			s.create(id+1, []byte("k"))
			synctest.Wait()
		}
		s.answer(5) // for the first request
		s.answer(6) // for the others, of which the second waits for room
		for range 3 {
			<-s.responses
		}
		synctest.Wait()
		if len(s.responses) > 0 {
			t.Fatalf("the last request got %v without a new query", <-s.responses)
		}
		s.answer(9)
		if r := <-s.responses; r.Header.Revision != 9 {
			t.Errorf("the last response is %v, want revision 9", r)
		}
	})
}

func TestProgressWaitsForNoQueryIfTheRevisionIsKnown(t *testing.T) {
	for _, known := range []bool{true, false} {
		bubble.Test(t, func(t *testing.T) {
			s := openQueriedStream(t, 3)
			s.known.Store(known)
			s.create(1, []byte("k"))
			s.answer(1)
			<-s.responses
			s.requests <- &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}
			if synctest.Wait(); len(s.responses) == 1 != known {
				t.Errorf("known=%v: %d responses before the query is answered", known, len(s.responses))
			}
			if s.answer(1); len(s.responses) != 1 {
				t.Errorf("known=%v: %d responses to one request", known, len(s.responses))
			}
		})
	}
}
