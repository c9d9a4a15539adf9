package remote

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/watch"
	"github.com/hawser-kv/hawser/tests/support/bubble"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// roundTrip is what each call over a slowLink takes on the clock of a synctest bubble. Time passes
// there only while all goroutines wait, so it counts the calls that were waited for in sequence.
const roundTrip = 10 * time.Millisecond

// slowLink delays and measures the calls of a Ranges.
type slowLink struct {
	// bare: the nodes send events without previous versions, as they always may.
	bare bool
	// bytes is the size of all answers.
	bytes atomic.Int64
}

func (l *slowLink) install(r *Ranges) {
	direct := r.cfg.Conn
	r.cfg.Conn = func(id uint64) (grpc.ClientConnInterface, error) {
		conn, err := direct(id)
		return slowConn{conn, l}, err
	}
}

type slowConn struct {
	grpc.ClientConnInterface
	link *slowLink
}

func (c slowConn) Invoke(ctx context.Context, method string, in, out any, opts ...grpc.CallOption) error {
	<-time.After(roundTrip)
	if m, ok := in.(*rangepb.EventsRequest); ok && c.link.bare {
		m.Previous, m.MaxRevisions = false, 0
	}
	err := c.ClientConnInterface.Invoke(ctx, method, in, out, opts...)
	c.link.bytes.Add(int64(proto.Size(out.(proto.Message))))
	return err
}

// previousBy is a LocalHistory that only has previous versions.
type previousBy struct {
	LocalHistory
	read watch.PreviousReader
}

func (p previousBy) Previous(key []byte, rev int64) (*mvccpb.KeyValue, error) {
	return p.read(key, rev)
}

// roundTrips returns how many round trips f waits for.
func roundTrips(f func()) int {
	began := time.Now()
	f()
	return int(time.Since(began) / roundTrip)
}

// replay watches the revisions from..last of a store over a link, and checks all previous versions.
// It returns the round trips, and the most bytes that the watch service held.
func replay(t *testing.T, store *mvcc.Store, from, last int64, link *slowLink, prevKV bool) (trips, held int) {
	s, feeds := watchOver(t, &node{t: t, store: store}, last)
	link.install(feeds.r)
	feeds.r.learnResolved(2, 3, 0, 0) // each range is read from another node
	h := &History{Feeds: feeds}
	stream := s.Open()
	stream.Create(watch.CreateRequest{Start: []byte("a"), End: []byte("y"), StartRevision: from, Current: last, PrevKV: prevKV}, watch.AdmitAll)
	ahead := watch.ReadAhead{One: h.Previous, Many: h.PreviousVersions}
	var want []mvcc.Event
	must(t, history.Events(store, []byte("a"), []byte("y"), from-1, last, prevKV, func(e mvcc.Event) (bool, error) {
		want = append(want, e)
		return true, nil
	}))
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // Next does not wait
	trips = roundTrips(func() {
		for idle := 0; len(want) > 0; idle++ {
			if idle > 2 {
				t.Fatalf("%d events are missing", len(want))
			}
			s.ReadHistory()
			held = max(held, s.Stats().QueuedBytes)
			responses, _ := stream.Next(ctx)
			for i, r := range responses {
				events, err := r.Events(ahead.For(r, responses[i+1:]))
				must(t, err)
				for _, e := range events {
					if !proto.Equal(e.Kv, want[0].Kv) || !proto.Equal(e.PrevKv, want[0].PrevKv) {
						t.Fatalf("%.200s, want %s at %d", e.String(), want[0].Kv.Key, want[0].Revision)
					}
					want, idle = want[1:], 0
				}
			}
		}
	})
	return trips, held
}

func TestRoundTripsOfAWatchFromHistory(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var requests []*mvcc.Request
		for i := range 2500 {
			requests = append(requests, putOf(fmt.Sprintf("%c%d", "ax"[i%2], i%50), fmt.Sprint(i)))
		}
		store, last := storeAfter(t, requests...)
		for _, tt := range []struct {
			name         string
			bare, prevKV bool
			most         int
		}{
			{"plain", false, false, 3},
			{"prev_kv", false, true, 3},
			{"prev_kv of bare events", true, true, 6 + len(requests)/previousReads},
		} {
			if trips, _ := replay(t, store, 2, last, &slowLink{bare: tt.bare}, tt.prevKV); trips > tt.most {
				t.Errorf("%s: %d round trips, want at most %d", tt.name, trips, tt.most)
			}
		}
	})
}

// The previous versions of a large delete are neither held at once nor fetched twice.
func TestPreviousVersionsOfALargeDelete(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const keys, size = 1500, 16 << 10
		var requests []*mvcc.Request
		value := strings.Repeat("v", size)
		for i := range keys {
			requests = append(requests, putOf(fmt.Sprintf("a%04d", i), value))
		}
		store, last := storeAfter(t, append(requests, deleteOf("a", "b"))...)
		writeOut(t, store)
		link := &slowLink{}
		trips, held := replay(t, store, last, last, link, true)
		if fetched := link.bytes.Load(); trips > 10 || held > 5<<20 || fetched > keys*size*5/4 {
			t.Errorf("%d round trips, %d bytes held, %d fetched", trips, held, fetched)
		}
	})
}

// Each read takes as long as a round trip, as on a cold disk.
func TestLocalPreviousVersionsAreReadInParallel(t *testing.T) {
	for _, c := range []struct{ wanted, valueBytes, least, most, waits int }{
		{7, 10, 0, 0, 0},
		{256, 10, 255, 255, 256/localReads + 1},
		{256, 1 << 20, 4, 4 + localReads, 2},
	} {
		bubble.Test(t, func(t *testing.T) {
			value := make([]byte, c.valueBytes)
			h := &History{Feeds: &Feeds{r: &Ranges{}}}
			h.Here = previousBy{read: func(key []byte, revision int64) (*mvccpb.KeyValue, error) {
				<-time.After(roundTrip)
				if revision == 1 {
					return nil, mvcc.ErrCompacted
				}
				return &mvccpb.KeyValue{Key: key, ModRevision: revision, Value: value}, nil
			}}
			var versions map[watch.KeyAt]*mvccpb.KeyValue
			waits := roundTrips(func() {
				versions = h.PreviousVersions(func(yield func([]byte, int64) bool) {
					for i := 1; i <= c.wanted && yield(fmt.Append(nil, i), int64(i)); i++ {
					}
				})
			})
			if len(versions) < c.least || len(versions) > c.most || waits > c.waits {
				t.Errorf("%+v: %d versions after %d waits", c, len(versions), waits)
			}
			for at, kv := range versions {
				if at.Revision == 1 || string(kv.GetKey()) != at.Key || kv.GetModRevision() != at.Revision {
					t.Errorf("%v is %.50v", at, kv)
				}
			}
		})
	}
}
