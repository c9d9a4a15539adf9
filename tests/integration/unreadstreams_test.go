package integration

import (
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proxy/watch"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// Each scan of a distant proxy takes a round trip, so readers gain on the writes only if their scans are large.
func TestUnreadStreamsOfAProxyCostItsReadersNoScans(t *testing.T) {
	t.Parallel()
	const events, valueBytes, unread = 300, 50_000, 16
	limits := watch.Limits{BufferBytes: 1 << 20, StreamBytes: 2 << 20, QueuedBytes: 9 << 20}
	n := testcluster.Start(t, testcluster.Options{})
	p := testcluster.StartDataless(t, n, testcluster.DatalessOptions{WatchLimits: limits})
	writer := n.Client()
	var last int64
	for range events {
		r, err := writer.Put(t.Context(), "k", strings.Repeat("v", valueBytes))
		if err != nil {
			t.Fatal(err)
		}
		last = r.Header.Revision
	}
	client := pb.NewWatchClient(p.Connect(grpc.WithInitialWindowSize(64 << 10)))
	// open starts a watcher of all events. Its function reads them up to a version.
	open := func() (readUpTo func(int64)) {
		stream, err := client.Watch(t.Context())
		if err == nil {
			err = stream.Send(createWatch(&pb.WatchCreateRequest{Key: []byte("k"), StartRevision: last - events + 1}))
		}
		if err != nil {
			t.Fatal(err)
		}
		var version int64
		return func(upTo int64) {
			t.Helper()
			for version < upTo {
				r, err := stream.Recv()
				if err != nil || r.Canceled || !r.Created && len(r.Events) == 0 {
					t.Fatalf("after version %d: %v, %v", version, r, err)
				}
				for _, e := range r.Events {
					version++
					if e.Kv.Version != version {
						t.Fatalf("version %d, want %d", e.Kv.Version, version)
					}
				}
			}
		}
	}
	scansOfAReader := func() int64 {
		before := p.Watch.Stats().Reads
		open()(events)
		return p.Watch.Stats().Reads - before
	}
	alone := scansOfAReader()

	// Every other stream reads a little before it stops.
	var stopped []func(int64)
	for i := range int64(unread) {
		stopped = append(stopped, open())
		stopped[i](i % 2 * 10)
	}
	for range 3 {
		var beside int64
		testcluster.Wait(t, func() string { return fmt.Sprintf("a reader takes %d scans, and %d alone", beside, alone) }, func() bool {
			beside = scansOfAReader()
			return beside <= 2*alone
		})
	}
	for _, readUpTo := range stopped {
		readUpTo(events)
	}
}
