package integration

import (
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// openWatchers creates watchers with the IDs 0, 1 and so on, on a stream whose server can send little ahead.
func openWatchers(t *testing.T, n *testcluster.Node, requests ...*pb.WatchCreateRequest) pb.Watch_WatchClient {
	t.Helper()
	stream, err := pb.NewWatchClient(narrowConn(t, n)).Watch(t.Context())
	must(t)(stream, err)
	for _, r := range requests {
		must(t)(nil, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}))
		must(t)(stream.Recv())
	}
	return stream
}

func TestAWatcherWhosePreviousValuesAreCompactedIsCancelled(t *testing.T) {
	t.Parallel()
	for _, keys := range []int{1, 20} {
		n := testcluster.Start(t, testcluster.Options{FS: vfs.NewMem()})
		c, ctx := n.Client(), t.Context()
		for i := range keys {
			must(t)(c.Put(ctx, "k"+strings.Repeat("x", i), "old"))
		}
		const neighbour, overtaken = 0, 1
		stream := openWatchers(t, n, &pb.WatchCreateRequest{Key: []byte("n"), RangeEnd: []byte("o")},
			&pb.WatchCreateRequest{Key: []byte("k"), RangeEnd: []byte("l"), PrevKv: true})
		putMegabytes(t, c, "n", 3) // These hold the stream's sender.
		deleted, err := c.Delete(ctx, "k", clientv3.WithPrefix())
		must(t)(deleted, err)
		must(t)(c.Put(ctx, "k", "an event after the gap"))
		must(t)(c.Compact(ctx, deleted.Header.Revision, clientv3.WithCompactPhysical()))

		var got []*pb.WatchResponse
		for ended := false; !ended; {
			r, err := stream.Recv()
			must(t)(r, err)
			if r.WatchId == overtaken {
				got = append(got, r)
				must(t)(c.Put(ctx, "n-last", "")) // All that is queued for the watcher comes before this.
			}
			ended = r.WatchId == neighbour && string(r.Events[len(r.Events)-1].Kv.Key) == "n-last"
		}
		if len(got) != 1 || !got[0].Canceled || got[0].CompactRevision != deleted.Header.Revision {
			t.Errorf("after a delete of %d keys: %.300v", keys, got)
		}
	}
}

// etcd's client would take a cancellation that follows a fragment for the rest of that response.
func TestAStreamEndsIfPreviousValuesAreCompactedBetweenFragments(t *testing.T) {
	t.Parallel()
	n := testcluster.Start(t, testcluster.Options{FS: vfs.NewMem()})
	c, ctx := n.Client(), t.Context()
	putMegabytes(t, c, "k", 40)
	stream := openWatchers(t, n, &pb.WatchCreateRequest{Key: []byte("k"), RangeEnd: []byte("l"), PrevKv: true, Fragment: true})
	deleted, err := c.Delete(ctx, "k", clientv3.WithPrefix())
	must(t)(deleted, err)
	r, err := stream.Recv()
	must(t)(c.Compact(ctx, deleted.Header.Revision, clientv3.WithCompactPhysical()))
	for ; err == nil; r, err = stream.Recv() {
		if !r.Fragment || r.Events[len(r.Events)-1].PrevKv == nil {
			t.Fatalf("a response is the last, or lacks a previous value: %.200v", r)
		}
	}
	if !errors.Is(rpctypes.Error(err), rpctypes.ErrCompacted) {
		t.Error(err)
	}
}
