package crash

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// The tests of this file check what a member takes for load, on ordinary networks and machines.

// runMonitored starts three members, and returns them with the sequencer's.
func runMonitored(t *testing.T, opt processes.Options) (*processes.Cluster, *processes.Member) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	opt.Binary, opt.Dir = compat.ShippedBinary(t), testcluster.Dir(t)
	opt.Flags = []string{"--heartbeat-interval", "300", "--election-timeout", "3000"}
	c := processes.Run(t, opt)
	return c, leader(&campaign{T: t, cluster: c})[0]
}

func connect(t *testing.T, m *processes.Member, options ...grpc.DialOption) *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///"+m.Client, append(m.DialOptions(), options...)...)
	check(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func putRandom(ctx context.Context, conn *grpc.ClientConn, key, size int) error {
	value := make([]byte, size)
	rand.Read(value)
	return second(pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "k/%04d", key), Value: value}))
}

// repeat runs so many clients until the test ends.
func repeat(t *testing.T, clients int, request func(ctx context.Context, client int)) {
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for i := range clients {
		running.Go(func() {
			for t.Context().Err() == nil {
				request(t.Context(), i)
			}
		})
	}
}

var linkMetric = regexp.MustCompile(`hawser_node_utilization_ratio\{resource="link"\} (\S+)`)

func linkUtilization(t *testing.T, m *processes.Member) float64 {
	_, metrics, err := m.Get(within(t), "/metrics")
	check(t, err)
	ratio, err := strconv.ParseFloat(linkMetric.FindStringSubmatch(metrics)[1], 64)
	check(t, err)
	return ratio
}

// expectIdleLink watches a member's link for as long as a utilization covers.
func expectIdleLink(t *testing.T, m *processes.Member) {
	second := time.Tick(time.Second)
	for range 10 {
		<-second
		if ratio := linkUtilization(t, m); ratio > 0 {
			t.Fatalf("the utilization of an idle link is %.2f", ratio)
		}
	}
}

// pacedConn is a relay's connection to a member. It writes each piece at the time that due returns.
type pacedConn struct {
	net.Conn
	ended <-chan struct{}
	due   func(bytes int) time.Time
}

func (c pacedConn) Write(b []byte) (int, error) {
	for piece := range slices.Chunk(b, 4<<10) {
		select {
		case <-time.After(time.Until(c.due(len(piece)))):
		case <-c.ended:
			return 0, net.ErrClosed
		}
		if _, err := c.Conn.Write(piece); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

// The relays take all that the members send at once, as a service mesh does, so no socket of a member has a queue.
func TestFullLinkIsFoundBehindARelay(t *testing.T) {
	const byteTime, burst = time.Microsecond, 20 * time.Millisecond // 8 Mbit/s
	var mu sync.Mutex
	var free time.Time
	sharedLink := func(bytes int) time.Time {
		mu.Lock()
		defer mu.Unlock()
		if earliest := time.Now().Add(-burst); free.Before(earliest) {
			free = earliest
		}
		free = free.Add(time.Duration(bytes) * byteTime)
		return free
	}
	_, first := runMonitored(t, processes.Options{WrapPeer: func(conn net.Conn) net.Conn { return pacedConn{conn, t.Context().Done(), sharedLink} }})
	conn := connect(t, first)
	var served, rejected, failed atomic.Int64
	retry := time.Tick(5 * time.Millisecond)
	repeat(t, 400, func(ctx context.Context, client int) {
		switch err := putRandom(ctx, conn, client, 16<<10); {
		case err == nil:
			served.Add(1)
		case errors.Is(rpctypes.Error(err), rpctypes.ErrTooManyRequests):
			rejected.Add(1)
			<-retry
		default:
			failed.Add(1)
		}
	})
	await(t, "a saturated link", func() bool { return linkUtilization(t, first) >= 0.85 })

	// What was sent before the link was found full may time out. From then on, the excess is rejected.
	progress := func() {
		goal := served.Load() + 300
		await(t, "puts", func() bool { return served.Load() >= goal })
	}
	progress()
	early := failed.Load()
	progress()
	t.Logf("%d puts served, %d rejected, %d failed early", served.Load(), rejected.Load(), early)
	if late := failed.Load() - early; late > 30 || rejected.Load() == 0 {
		t.Errorf("beside 300 served puts, %d failed; %d were rejected in all", late, rejected.Load())
	}
}

func TestSlowClientsDoNotFillTheLink(t *testing.T) {
	network, err := processes.NewNetwork(5)
	if errors.Is(err, processes.ErrNoNetwork) {
		t.Skip(err)
	}
	check(t, err)
	t.Cleanup(network.Close)
	_, first := runMonitored(t, processes.Options{Network: network})
	near := connect(t, first)
	for key := range 40 {
		check(t, putRandom(within(t), near, key, 100<<10))
	}
	for _, place := range []int{3, 4} {
		line, err := network.SlowLine(place, 2_000_000)
		check(t, err)
		kv := pb.NewKVClient(connect(t, first, line))
		repeat(t, 1, func(ctx context.Context, _ int) {
			if _, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("k/"), RangeEnd: []byte("k0")}); err != nil && ctx.Err() == nil {
				t.Errorf("list: %v", err)
			}
		})
	}
	expectIdleLink(t, first)
}

// The relays imitate TCP's slow start, since they acknowledge the members' packets at once.
func TestSlowStartOverADistanceIsNoLoad(t *testing.T) {
	const roundTrip, firstWindow = 150 * time.Millisecond, 14 << 10
	slowStart := func(conn net.Conn) net.Conn {
		var began time.Time
		var window, sent int
		return pacedConn{conn, t.Context().Done(), func(bytes int) time.Time {
			if time.Since(began) > 2*roundTrip {
				began, window, sent = time.Now(), firstWindow, 0
			}
			if sent += bytes; sent > window {
				began, window, sent = began.Add(roundTrip), 2*window, bytes
			}
			return began
		}}
	}
	_, first := runMonitored(t, processes.Options{PeerDelay: roundTrip, WrapPeer: slowStart})
	conn := connect(t, first)
	// One slow start is too short to show in the utilization, even if it is taken for load.
	pause := time.Tick(3 * time.Second)
	repeat(t, 1, func(ctx context.Context, _ int) {
		if err := putRandom(ctx, conn, 0, 1400<<10); err != nil && ctx.Err() == nil {
			t.Errorf("put: %v", err)
		}
		<-pause
	})
	expectIdleLink(t, first)
}

// The member has no quota. It is stopped whenever it has had its share, as a hypervisor would do.
func TestMemberStarvedOfCPUIsTheBottleneck(t *testing.T) {
	c, first := runMonitored(t, processes.Options{})
	starved := c.Members[(slices.Index(c.Members, first)+1)%len(c.Members)]
	conn, admin := connect(t, starved), adminpb.NewAdminClient(connect(t, first))
	status, err := pb.NewMaintenanceClient(conn).Status(within(t), &pb.StatusRequest{})
	check(t, err)

	check(t, starved.Pause())
	repeat(t, 1, func(ctx context.Context, _ int) {
		ration(ctx, t, []*processes.Member{starved}, 0.1, tooLong)
		_ = starved.Resume() // it may have ended
	})
	repeat(t, 64, func(ctx context.Context, client int) { _ = putRandom(ctx, conn, client, 256) }) // only the load counts
	await(t, "a bottleneck", func() bool {
		cluster, err := admin.ClusterStatus(within(t), &adminpb.ClusterStatusRequest{})
		check(t, err)
		b := cluster.GetBottleneck()
		return b.GetNodeId() == status.Header.MemberId && b.GetResource() == "cpu"
	})
	if ratio := linkUtilization(t, first); ratio > 0 {
		t.Errorf("a slow peer gives the leader's link a utilization of %.2f", ratio)
	}
}
