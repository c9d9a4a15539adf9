package integration

import (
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

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// feedLink carries the feeds of a proxy.
type feedLink struct {
	// While the link is slow, one message passes in each of its turns. None passes while paused is locked.
	turns  *time.Ticker
	slow   atomic.Bool
	skips  atomic.Int64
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
		if m.GetChunk().GetSkipped() {
			s.link.skips.Add(1)
		}
	}
	return s.ServerStream.SendMsg(m)
}

// The writer offers five times what the link carries, for twice the budget of the lists. One client of the proxy never reads.
func TestALaggingFeedSlowsWritersAndIsNamed(t *testing.T) {
	if testing.Short() {
		t.Skip("takes ten seconds")
	}
	t.Parallel()
	const budget, valueBytes = 8 << 20, 64 << 10
	link := &feedLink{turns: time.NewTicker(30 * time.Millisecond)}
	n := testcluster.Start(t, testcluster.Options{Tune: func(c *node.CoreConfig) { c.FeedBytes = budget }})
	p := testcluster.StartDataless(t, n, testcluster.DatalessOptions{NodeOptions: []grpc.ServerOption{
		grpc.StreamInterceptor(func(server any, s grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
			return handle(server, linkedStream{s, link})
		}),
	}})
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
	await := func(named, pressed bool, meanwhile int) {
		t.Helper()
		testcluster.Wait(t, func() string { return fmt.Sprintf("named: %t, pressure: %t", named, pressed) }, func() bool {
			write(meanwhile)
			status, _ := adminpb.NewAdminClient(writer.ActiveConnection()).ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
			lags := slices.ContainsFunc(status.GetProblems(), func(p *adminpb.Problem) bool {
				return p.Kind == "feed-lagging" && strings.HasPrefix(p.Message, "The proxy at bufconn ")
			})
			metrics := exchangeHTTP(t, "http://"+n.Inside().ClientAddr()+"/metrics", "")
			return lags == named && strings.Contains(metrics, "\nhawser_watch_write_pressure 0\n") != pressed
		})
	}
	write(valueBytes)
	receive()

	link.skips.Store(0)
	link.slow.Store(true)
	await(true, true, 4*valueBytes)
	write(2 * budget)
	link.slow.Store(false)
	if receive(); link.skips.Load() > 0 {
		t.Errorf("the feed has left events to history %d times", link.skips.Load())
	}
	await(false, false, 4*valueBytes)

	func() {
		link.paused.Lock()
		defer link.paused.Unlock()
		write(budget / 2)
		await(true, false, 0)
		write(budget)
	}()
	if receive(); link.skips.Load() == 0 {
		t.Error("the list has outgrown its budget")
	}
}
