package integration

import (
	"context"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// withSmallResponseBudget never closes a connection that does not read, as for one that reads a trickle.
func withSmallResponseBudget() testcluster.Options {
	return testcluster.Options{
		FS: vfs.NewMem(), Configure: func(c *config.Config) { c.BcryptCost, c.MaxResponseBytes = 4, 32<<20 },
		TuneServer: func(c *proxy.Config) {
			c.RequestTimeout = time.Hour
			withoutScratch(c)
		},
	}
}

// withoutScratch makes all responses compete for memory, except the lists that can be replayed.
func withoutScratch(c *proxy.Config) { c.Scratch.Dir = "" }

// listInMemory asks for the keys that begin with "k". Its filter drops none, and keeps it from being replayed.
func listInMemory(limit int64) *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: limit, MinModRevision: 1}
}

// narrowConn returns a connection whose streams take only 64 KiB that nobody reads.
func narrowConn(t *testing.T, n *testcluster.Node) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient(n.Inside().ClientAddr(), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithInitialWindowSize(64<<10), grpc.WithInitialConnWindowSize(1<<20), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	must(t)(conn, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

// freezeWatchers opens streams that watch a key and are never read again.
func freezeWatchers(ctx context.Context, t *testing.T, conn *grpc.ClientConn, key string, fragment bool) {
	t.Helper()
	for range 60 {
		stream, err := pb.NewWatchClient(conn).Watch(ctx)
		must(t)(stream, err)
		must(t)(nil, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(key), Fragment: fragment}}}))
		must(t)(stream.Recv())
	}
}

func putMegabytes(t *testing.T, c *clientv3.Client, prefix string, keys int) {
	t.Helper()
	for i := range keys {
		must(t)(c.Put(t.Context(), fmt.Sprint(prefix, i), strings.Repeat("v", 1<<20)))
	}
}

func awaitResponseWaits(t *testing.T, n *testcluster.Node, waits uint64) {
	t.Helper()
	responses := n.Inside().Core().Router.Responses()
	testcluster.Wait(t, func() string { return "responses that wait for memory" }, func() bool { return responses.Waits() >= waits })
}

// wantServed puts, watches and lists values that count against the response budget.
func wantServed(t *testing.T, c *clientv3.Client, megabytes int) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	watch := c.Watch(ctx, "quiet", clientv3.WithCreatedNotify())
	deadline.Receive(t, watch)
	must(t)(c.Put(ctx, "quiet", strings.Repeat("v", 200<<10)))
	if r := deadline.Receive(t, watch); len(r.Events) != 1 {
		t.Errorf("the quiet client's watcher: %v", r.Err())
	}
	putMegabytes(t, c, "quiet", megabytes)
	if resp, err := c.Get(ctx, "quiet", clientv3.WithPrefix(), clientv3.WithMinModRev(1)); err != nil || len(resp.Kvs) != megabytes+1 {
		t.Errorf("the quiet client's list: %v", err)
	}
}

func TestUnreadResponsesLeaveMemoryToNeighbours(t *testing.T) {
	t.Parallel()
	unreadLists := func(megabytes int, list *pb.RangeRequest) func(context.Context, *testing.T, *authNode, *clientv3.Client) {
		return func(ctx context.Context, t *testing.T, n *authNode, c *clientv3.Client) {
			putMegabytes(t, c, "k", megabytes)
			for range 20 {
				stream, err := narrowConn(t, n.Node).NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, pb.KV_Range_FullMethodName)
				must(t)(stream, err)
				must(t)(nil, stream.SendMsg(list))
			}
			awaitResponseWaits(t, n.Node, 4)
		}
	}
	for name, misbehave := range map[string]func(context.Context, *testing.T, *authNode, *clientv3.Client){
		"watchers": func(ctx context.Context, t *testing.T, n *authNode, c *clientv3.Client) {
			freezeWatchers(ctx, t, narrowConn(t, n.Node), "k0", false)
			putMegabytes(t, c, "k", 1)
			awaitResponseWaits(t, n.Node, 20)
		},
		"watchers of fragments": func(ctx context.Context, t *testing.T, n *authNode, c *clientv3.Client) {
			freezeWatchers(ctx, t, narrowConn(t, n.Node), "k0", true)
			putMegabytes(t, c, "k", 1)
			awaitResponseWaits(t, n.Node, 20)
		},
		"lists":                    unreadLists(3, listInMemory(1000)),
		"a list of all the memory": unreadLists(30, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: 1000}),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := startForTenants(t, withSmallResponseBudget())
			heavy, quiet := n.addTenant("a", "/a/"), n.addTenant("b", "/b/")
			misbehave(withToken(t, heavy), t, n, heavy)
			wantServed(t, quiet, 8)
		})
	}
}

// Without users, the clients of one host differ only in their connections.
func TestUnreadResponsesLeaveMemoryToOtherConnections(t *testing.T) {
	t.Parallel()
	n := testcluster.Start(t, withSmallResponseBudget())
	freezeWatchers(t.Context(), t, narrowConn(t, n), "k0", false)
	putMegabytes(t, n.Client(), "k", 1)
	awaitResponseWaits(t, n, 20)
	wantServed(t, n.Client(), 1)
}

func TestTenantKeepsTheWholeBudgetOnlyWhileItReads(t *testing.T) {
	t.Parallel()
	options := withSmallResponseBudget()
	options.TuneServer = withoutScratch
	n := startForTenants(t, options)
	heavy, quiet := n.addTenant("a", "/a/"), n.addTenant("b", "/b/")
	putMegabytes(t, heavy, "k", 30)
	must(t)(heavy.Get(t.Context(), "k", clientv3.WithPrefix(), clientv3.WithMinModRev(1)))

	stream, err := narrowConn(t, n.Node).NewStream(withToken(t, heavy), &grpc.StreamDesc{ServerStreams: true}, pb.KV_Range_FullMethodName)
	must(t)(stream, err)
	must(t)(nil, stream.SendMsg(listInMemory(0)))
	must(t)(stream.Header())
	wantServed(t, quiet, 4)
}
