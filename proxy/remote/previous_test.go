package remote

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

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
	err := c.ClientConnInterface.Invoke(ctx, method, in, out, opts...)
	c.link.bytes.Add(int64(proto.Size(out.(proto.Message))))
	return err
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
			messages, err := history.Messages(h, responses...)
			must(t, err)
			for _, m := range messages {
				for _, e := range m.Events {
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
		for _, prevKV := range []bool{false, true} {
			if trips, _ := replay(t, store, 2, last, &slowLink{}, prevKV); trips != 1 {
				t.Errorf("prev_kv %t: %d round trips, want 1", prevKV, trips)
			}
		}
	})
}

// Once the first scan has shown how dense the history is, each fetches many pages at once, and none in vain.
func TestADenseHistoryIsReadOnceAndInParallel(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const puts, size = 500, 100 << 10
		var requests []*mvcc.Request
		value := strings.Repeat("v", size)
		for i := range puts {
			requests = append(requests, putOf(fmt.Sprintf("%c%d", "ax"[i%2], i%50), value))
		}
		store, last := storeAfter(t, requests...)
		link := &slowLink{}
		trips, _ := replay(t, store, 2, last, link, false)
		if fetched := link.bytes.Load(); trips > 14 || fetched > puts*size*21/20 {
			t.Errorf("%d round trips and %d bytes for %d", trips, fetched, puts*size)
		}
	})
}

// A node that fails on a later window does not cost a scan the earlier ones.
func TestAFailedWindowKeepsThoseBeforeIt(t *testing.T) {
	var requests []*mvcc.Request
	for i := range 100 {
		requests = append(requests, putOf(fmt.Sprint("a", i), "v"))
	}
	store, last := storeAfter(t, requests...)
	n, reads := &node{t: t, store: store}, 0
	n.refuse = func(p rangepb.Piece) error {
		if reads++; reads > 2 {
			return &rangepb.Error{Kind: rangepb.Unresolved, RangeID: p.RangeID}
		}
		return nil
	}
	cfg := newLayout([]string{""}, []uint64{2}).config(fakeWire{2: n})
	cfg.Sequential = true
	events := 0
	err := (&History{Feeds: newFeeds(newRanges(t, cfg), taken(last))}).Scan(&watch.Scan{
		Spans: []rangepb.Span{{}}, After: 1, UpTo: last, Bytes: 1 << 30, Density: 3.5 * windowBytes / 100,
		Pick: func(mvcc.EventRow) bool { return true }, Take: func(mvcc.Event) error { events++; return nil },
		Needs: func(mvcc.PendingSpan) bool { return true }, Previous: mvcc.NoPrevious, Stop: func(int64) bool { return false },
	})
	if !errors.Is(err, watch.ErrLater) || events != 50 {
		t.Errorf("%d events of two windows in four, and %v", events, err)
	}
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
		if fetched := link.bytes.Load(); trips > 30 || held > 5<<20 || fetched > keys*size*5/4 {
			t.Errorf("%d round trips, %d bytes held, %d fetched", trips, held, fetched)
		}
	})
}
