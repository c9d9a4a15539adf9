package isolation

import (
	"context"
	"errors"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// Each watcher of a storm lists and watches one of stormSpans spans.
const (
	stormPrefix     = "/storm/"
	stormSpans      = 500
	stormSpanKeys   = 10
	stormValueBytes = 1024
	// stormHold is the time from the creation of the last watcher to the next storm.
	stormHold = 500 * time.Millisecond
)

// reconnectStorm connects all watchers at once, waits until each has listed and is watching, drops
// the connections, and starts again. An operation is a created watcher.
func reconnectStorm(watchers, conns int) load {
	conns = min(conns, watchers)
	data := dataset{stormPrefix, min(stormSpans, watchers) * stormSpanKeys, stormValueBytes}
	once := func(ctx context.Context, c *harness.Cluster, t *harness.Tally) {
		storm, drop := context.WithCancel(ctx)
		var watching, connected sync.WaitGroup
		watching.Add(conns)
		for i := range conns {
			connected.Go(func() {
				ready := sync.OnceFunc(watching.Done)
				defer ready()
				for storm.Err() == nil {
					t.Fail(storm, listAndWatch(storm, c.Entries()[i%len(c.Entries())], i*watchers/conns, (i+1)*watchers/conns, t, ready))
				}
			})
		}
		watching.Wait()
		_ = harness.Pause(ctx, stormHold) // the caller checks ctx
		drop()
		connected.Wait()
	}
	return load{data: data, clients: 1, run: func(ctx context.Context, c *harness.Cluster, _ *grpc.ClientConn, _ int, t *harness.Tally) {
		for ctx.Err() == nil {
			once(ctx, c, t)
		}
	}}
}

// listAndWatch runs the watchers from first up to end on a new connection, where they share a stream
// as in etcd's client. It calls ready when all are created, and returns the error that ends the stream.
func listAndWatch(ctx context.Context, m *processes.Member, first, end int, t *harness.Tally, ready func()) error {
	conn, err := m.Conn()
	if err != nil {
		return err
	}
	defer conn.Close()
	var listing sync.WaitGroup
	defer listing.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return err
	}
	var sending sync.Mutex
	for i := first; i < end; i++ {
		listing.Go(func() {
			from := i % stormSpans * stormSpanKeys
			list := &pb.RangeRequest{Key: numberedKey(stormPrefix, from), RangeEnd: numberedKey(stormPrefix, from+stormSpanKeys)}
			r := reply{header: &pb.ResponseHeader{}}
			if !call(ctx, t, conn, pb.KV_Range_FullMethodName, list, &r) {
				return
			}
			t.Add(harness.Counts{Bytes: r.bytes})
			create := &pb.WatchCreateRequest{Key: list.Key, RangeEnd: list.RangeEnd, StartRevision: r.header.Revision + 1}
			sending.Lock()
			defer sending.Unlock()
			_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}) // Recv returns the error
		})
	}
	for missing := end - first; ; {
		response, err := stream.Recv()
		switch {
		case err != nil:
			return err
		case response.Canceled && response.CompactRevision > 0:
			return errors.New("watch canceled by a compaction")
		case response.Canceled:
			return errors.New("watch canceled: " + response.CancelReason)
		case response.Created:
			t.Add(harness.Counts{Operations: 1})
			if missing--; missing == 0 {
				ready()
			}
		}
	}
}
