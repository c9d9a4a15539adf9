package remote

import (
	"errors"
	"fmt"
	"math"
	"math/rand"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/watch"
	"github.com/hawser-kv/hawser/tests/support/history"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// watchOver returns the watch service of a node without replicas. It reads the history of two
// ranges, which meet at "m" and are complete up to last, from n.
func watchOver(t *testing.T, n *node, last int64) (*watch.Hub, *Feeds) {
	cfg := newLayout([]string{"", "m"}, []uint64{2, 3}).config(fakeWire{2: n, 3: n})
	h := &History{LaterPause: -1}
	s := newWatchService(watch.NewFrontier(), watch.Config{
		History:        h,
		EventsComplete: func(start, end []byte, after int64) int64 { return h.Feeds.EventsComplete(start, end, after) },
	})
	h.Feeds = newFeeds(newRanges(t, cfg), s)
	s.Loaded(rangepb.Span{}, last)
	s.Cut(&placementpb.Cut{
		First: true, Revision: last, Compacted: -1,
		Descriptors: []*rangepb.RangeDescriptor{cfg.Descriptor(1), cfg.Descriptor(2)},
		Marks:       []*placementpb.Mark{{RangeId: 1, Revision: last}, {RangeId: 2, Revision: last}},
	})
	s.Step()
	return s, h.Feeds
}

// catchUp does more reads of history than a few watchers need.
func catchUp(s *watch.Hub) {
	for range 5 {
		s.Step()
		s.ReadHistory()
		for s.TickRetries() {
			continue
		}
	}
}

func putOf(key, value string) *mvcc.Request {
	return &mvcc.Request{Put: &pb.PutRequest{Key: []byte(key), Value: []byte(value)}}
}

func deleteOf(start, end string) *mvcc.Request {
	return &mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte(start), RangeEnd: []byte(end)}}
}

// storeWithPendingDeletion has a1, a2, x1 and x2, their deletion at revision 6, which is not
// written out, and then x9 and z.
func storeWithPendingDeletion(t *testing.T) (store *mvcc.Store, last int64) {
	return storeAfter(t, putOf("a1", ""), putOf("a2", ""), putOf("x1", ""), putOf("x2", ""), deleteOf("a", "y"), putOf("x9", ""), putOf("z", ""))
}

func writeOut(t *testing.T, store *mvcc.Store) {
	for store.PendingSpans() > 0 {
		_, err := store.MaterialiseStep(100)
		must(t, err)
	}
}

// storeAfter returns a store that has applied requests, and has not written out their deletions.
func storeAfter(t *testing.T, requests ...*mvcc.Request) (store *mvcc.Store, last int64) {
	opts := mvcc.EngineOptions(vfs.NewMem())
	opts.Logger = quiet{}
	db, err := pebble.Open("", opts)
	must(t, err)
	t.Cleanup(func() { _ = db.Close() })
	store, err = mvcc.Open(db, mvcc.NoHost, mvcc.Options{})
	must(t, err)
	last = 1
	for _, req := range requests {
		last++
		v, err := store.View(newest)
		must(t, err)
		res, err := mvcc.Evaluate(v, req, mvcc.Env{SpanKeys: 1})
		must(t, err)
		effects, err := mvcc.CutSpans(v, res.Effects, [][]byte{{}, []byte("m")})
		must(t, err)
		must(t, v.Close())
		b := db.NewBatch()
		must(t, store.Apply(b, last, effects))
		must(t, b.Commit(pebble.NoSync))
	}
	return store, last
}

// A deletion over two ranges is pending on the replica that is read. The feed of the first
// range says so; that of the second comes from a replica that has written it out. A watcher
// shares its read with one of the first range, and waits if and only if it needs the deletion.
func TestWatcherWaitsForADeletionThatTheReplicaHasNotWrittenOut(t *testing.T) {
	x, y := []byte("x"), []byte("y")
	for _, tt := range []struct {
		name     string
		watcher  watch.CreateRequest
		writeOut bool
		want     string
	}{
		{"it needs the deletion", watch.CreateRequest{Start: x, End: y, StartRevision: 2}, true, "PUT x1, PUT x2, DELETE x1, DELETE x2, PUT x9"},
		{"it begins at the deletion", watch.CreateRequest{Start: x, End: y, StartRevision: 6}, true, "DELETE x1, DELETE x2, PUT x9"},
		{"it begins later", watch.CreateRequest{Start: x, End: y, StartRevision: 7}, false, "PUT x9"},
		{"it wants no deletes", watch.CreateRequest{Start: x, End: y, StartRevision: 2, NoDelete: true}, false, "PUT x1, PUT x2, PUT x9"},
		{"it has other keys", watch.CreateRequest{Start: y, End: []byte("zz"), StartRevision: 2}, false, "PUT z"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			store, last := storeWithPendingDeletion(t)
			s, feeds := watchOver(t, &node{t: t, store: store}, last)
			feeds.mu.feeds[1] = &feed{pending: store.PendingIn([]byte{}, []byte("m"))}
			stream := s.Open()
			tt.watcher.Current = last
			stream.Create(tt.watcher, watch.AdmitAll)
			s.Open().Create(watch.CreateRequest{Start: []byte("a"), End: []byte("b"), StartRevision: 2, Current: last}, watch.AdmitAll)
			catchUp(s)
			if tt.writeOut {
				writeOut(t, store)
			}
			catchUp(s)
			responses, err := stream.Next(t.Context())
			must(t, err)
			var got []string
			messages, err := history.Messages(nil, responses...)
			must(t, err)
			for _, m := range messages {
				for _, e := range m.Events {
					got = append(got, e.Type.String()+" "+string(e.Kv.Key))
				}
			}
			if got := strings.Join(got, ", "); got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

// Another node may forget history before this one has the cut that tells of the compaction.
// A client goes on at the revision that it is told, so that must lie ahead of it.
func TestWatcherIsCompactedBeforeTheCutSaysSo(t *testing.T) {
	store, last := newStore(t, rand.New(rand.NewSource(1)))
	s, _ := watchOver(t, &node{t: t, store: store, refuse: func(rangepb.Piece) error { return mvcc.ErrCompacted }}, last)
	stream := s.Open()
	stream.Create(watch.CreateRequest{Start: []byte("x"), End: []byte("y"), StartRevision: 2, Current: last}, watch.AdmitAll)
	catchUp(s)
	responses, err := stream.Next(t.Context())
	must(t, err)
	if r := responses[len(responses)-1]; !r.Canceled || r.CompactRevision != 3 {
		t.Errorf("cancelled: %v, at compact revision %d", r.Canceled, r.CompactRevision)
	}
}

// The previous versions of a large delete are read again in pages when they are sent, not one for each key. The same
// keys are deleted twice, so a page must not outlive its revision.
func TestPreviousVersionsOfALargeRevisionAreReadInPages(t *testing.T) {
	const keys, valueBytes = 600, 4 << 10
	var requests []*mvcc.Request
	for _, round := range []string{"first", "second"} {
		for i := range keys {
			key := fmt.Sprintf("%c%03d", "ax"[i%2], i)
			requests = append(requests, putOf(key, round+key+strings.Repeat(".", valueBytes)))
		}
		requests = append(requests, deleteOf("a", "y"), putOf("x599", "between"), deleteOf("a", "y"))
	}
	store, last := storeAfter(t, requests...)
	writeOut(t, store)
	for _, tt := range []struct {
		name       string
		chunkBytes uint32
		compacted  bool
		mostReads  int
	}{{"whole answers", 0, false, 30}, {"answers that are cut short", 10 * valueBytes, false, 150}, {"compacted", 0, true, 30}} {
		t.Run(tt.name, func(t *testing.T) {
			n := &node{t: t, store: store}
			s, feeds := watchOver(t, n, last)
			feeds.r.cfg.Sequential = true
			stream := s.Open()
			stream.Create(watch.CreateRequest{Start: []byte("a"), End: []byte("y"), StartRevision: 2, Current: last, PrevKV: true, NoPut: true}, watch.AdmitAll)
			catchUp(s)
			responses, err := stream.Next(t.Context())
			must(t, err)
			reads := 0
			n.refuse = func(rangepb.Piece) error {
				if reads++; tt.compacted {
					return mvcc.ErrCompacted
				}
				return nil
			}
			feeds.r.cfg.ChunkBytes = tt.chunkBytes
			messages, err := history.Messages(&History{Feeds: feeds}, responses...)
			if _, overtaken := errors.AsType[*watch.OvertakenError](err); overtaken != tt.compacted {
				t.Fatalf("after %d messages: %v", len(messages), err)
			} else if overtaken {
				return
			}
			must(t, err)
			got := &pb.WatchResponse{}
			for _, m := range messages {
				got.Events = append(got.Events, m.Events...)
			}
			if len(got.Events) != 2*(keys+1) || reads == 0 || reads > tt.mostReads {
				t.Errorf("%d events with %d reads", len(got.Events), reads)
			}
			for _, e := range got.Events {
				want, err := store.PrevKV(e.Kv.Key, e.Kv.ModRevision)
				must(t, err)
				if !proto.Equal(e.PrevKv, want) {
					t.Fatalf("%v, want the previous version %v", e, want)
				}
			}
		})
	}
}

// newWatchService is NewService with stand-ins for the neighbours that cfg lacks.
func newWatchService(f *watch.Frontier, cfg watch.Config) *watch.Hub {
	if cfg.EventsComplete == nil {
		cfg.EventsComplete = func(_, _ []byte, _ int64) int64 { return math.MaxInt64 }
	}
	cfg.Floors, cfg.Opened, cfg.Logger = func() mvcc.Thresholds { return mvcc.Thresholds{} }, func() {}, zap.NewNop()
	return watch.NewHub(f, cfg)
}
