package integration

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// feedLink carries the feeds of a proxy or a member.
type feedLink struct {
	// While the link is slow, one message passes in each of its turns. None passes while paused is locked.
	turns  *time.Ticker
	slow   atomic.Bool
	skips  atomic.Int64
	bytes  atomic.Int64
	paused sync.Mutex
}

type linkedStream struct {
	grpc.ServerStream
	link *feedLink
}

func (s linkedStream) SendMsg(m any) error {
	if m, ok := m.(*rangepb.FeedsResponse); ok {
		s.link.paused.Lock()
		defer s.link.paused.Unlock()
		if s.link.slow.Load() {
			<-s.link.turns.C
		}
		s.link.bytes.Add(int64(len(m.GetChunk().GetEvents())))
		if m.GetChunk().GetSkipped() {
			s.link.skips.Add(1)
		}
	}
	return s.ServerStream.SendMsg(m)
}

// proxyBehind starts a proxy that gets its feeds from a node through the link.
func (l *feedLink) proxyBehind(t *testing.T, n *testcluster.Node) *testcluster.Dataless {
	return testcluster.StartDataless(t, n, testcluster.DatalessOptions{NodeOptions: []grpc.ServerOption{
		grpc.StreamInterceptor(func(server any, s grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
			return handle(server, linkedStream{s, l})
		}),
	}})
}

// The writer offers five times what the link carries, for twice the budget of the lists. One client of the proxy never reads.
func TestALaggingProxyIsNamedAndSlowsNoWriter(t *testing.T) {
	if testing.Short() {
		t.Skip("takes ten seconds")
	}
	t.Parallel()
	const budget, valueBytes = 8 << 20, 64 << 10
	link := &feedLink{turns: time.NewTicker(30 * time.Millisecond)}
	n := testcluster.Start(t, testcluster.Options{Tune: func(c *node.CoreConfig) { c.FeedBytes = budget }})
	p := link.proxyBehind(t, n)
	ctx, writer := t.Context(), n.Client()
	stopped, err := pb.NewWatchClient(p.Client().ActiveConnection()).Watch(ctx)
	if err == nil {
		err = stopped.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}})
	}
	if err != nil {
		t.Fatal(err)
	}
	w := createdWatch(ctx, t, p.Client(), "k")
	var written, received int64
	pace := time.NewTicker(6 * time.Millisecond)
	defer pace.Stop()
	write := func(bytes int) {
		for range bytes / valueBytes {
			<-pace.C
			if _, err := writer.Put(ctx, "k", strings.Repeat("v", valueBytes)); err != nil {
				t.Fatal(err)
			}
			written++
		}
	}
	receive := func() {
		for received < written {
			r := deadline.Receive(t, w)
			if r.Err() != nil || slices.ContainsFunc(r.Events, func(e *clientv3.Event) bool { received++; return e.Kv.Version != received }) {
				t.Fatalf("event %d is missing: %v", received, r.Err())
			}
		}
	}
	await := func(named bool, meanwhile int) {
		t.Helper()
		testcluster.Wait(t, func() string { return fmt.Sprintf("named: %t", named) }, func() bool {
			write(meanwhile)
			status, _ := adminpb.NewAdminClient(writer.ActiveConnection()).ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
			lags := slices.ContainsFunc(status.GetProblems(), func(p *adminpb.Problem) bool {
				return p.Kind == "feed-lagging" && strings.HasPrefix(p.Message, "The proxy at bufconn ")
			})
			if pressesWriters(t, n) {
				t.Fatal("the proxy slows the writers")
			}
			return lags == named
		})
	}
	write(valueBytes)
	receive()

	link.skips.Store(0)
	link.slow.Store(true)
	await(true, 4*valueBytes)
	write(2 * budget)
	link.slow.Store(false)
	if receive(); link.skips.Load() == 0 {
		t.Error("the writers have waited for the feed")
	}
	await(false, 4*valueBytes)

	link.skips.Store(0)
	func() {
		link.paused.Lock()
		defer link.paused.Unlock()
		write(budget / 2)
		await(true, 0)
		write(budget)
	}()
	if receive(); link.skips.Load() == 0 {
		t.Error("the list has outgrown its budget")
	}
}

func pressesWriters(t *testing.T, n *testcluster.Node) bool {
	return !strings.Contains(exchangeHTTP(t, "http://"+n.Inside().ClientAddr()+"/metrics", ""), "\nhawser_watch_write_pressure 0\n")
}

// linkedPeers, linkedConn and linkedClientStream make a member receive its feeds through a link.
type linkedPeers struct {
	node.Peers
	link *feedLink
}

func (p linkedPeers) Conn(id uint64) (grpc.ClientConnInterface, error) {
	conn, err := p.Peers.Conn(id)
	return linkedConn{conn, p.link}, err
}

type linkedConn struct {
	grpc.ClientConnInterface
	link *feedLink
}

func (c linkedConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	s, err := c.ClientConnInterface.NewStream(ctx, desc, method, opts...)
	return linkedClientStream{s, c.link}, err
}

type linkedClientStream struct {
	grpc.ClientStream
	link *feedLink
}

func (s linkedClientStream) RecvMsg(m any) error {
	if _, ok := m.(*rangepb.FeedsResponse); ok && s.link.slow.Load() {
		<-s.link.turns.C
	}
	return s.ClientStream.RecvMsg(m)
}

func TestALaggingMemberIsNamedAndSlowsWriters(t *testing.T) {
	if testing.Short() {
		t.Skip("takes five seconds")
	}
	t.Parallel()
	link := &feedLink{turns: time.NewTicker(100 * time.Millisecond)}
	e := startElastic(t, 4, testcluster.Options{
		Configure: func(c *config.Config) { c.Replicas = 3 },
		Tune: func(c *node.CoreConfig) {
			connect := c.Connect
			c.FeedBytes, c.Connect = 8<<20, func(core *node.Core) (node.Peers, error) {
				peers, err := connect(core)
				return linkedPeers{peers, link}, err
			}
		},
	})
	must(t)(e.admin().SetSettings(t.Context(), &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{Planner: new(false)}}))
	holder, spare := e.holderAndSpare("k")
	writer, w := holder.Client(), createdWatch(t.Context(), t, spare.Client(), "k")
	lagging := func(st *adminpb.ClusterStatusResponse) []*adminpb.Problem {
		return slices.DeleteFunc(slices.Clone(st.Problems), func(p *adminpb.Problem) bool { return p.Kind != "feed-lagging" })
	}
	var written int64
	var named []*adminpb.Problem
	link.slow.Store(true)
	e.awaitStatus("a feed lags", func(st *adminpb.ClusterStatusResponse) bool {
		for range 4 {
			must(t)(writer.Put(t.Context(), "k", strings.Repeat("v", 64<<10)))
			written++
		}
		named = lagging(st)
		return len(named) > 0 && slices.ContainsFunc(e.Nodes, func(n *testcluster.Node) bool { return pressesWriters(t, n) })
	})
	name := fmt.Sprintf(`"n%d"`, 1+slices.Index(e.Nodes, spare))
	if p := named[0]; len(named) != 1 || p.NodeId != idOf(spare) || !strings.HasPrefix(p.Message, "Node "+name+" ") {
		t.Errorf("%s (%x) lags, and the status says %v", name, idOf(spare), named)
	}

	link.slow.Store(false)
	for received := int64(0); received < written; {
		r := deadline.Receive(t, w)
		if r.Err() != nil || slices.ContainsFunc(r.Events, func(e *clientv3.Event) bool { received++; return e.Kv.Version != received }) {
			t.Fatalf("event %d is missing: %v", received, r.Err())
		}
	}
	e.awaitStatus("no feed lags", func(st *adminpb.ClusterStatusResponse) bool { return len(lagging(st)) == 0 })
}
