package forward_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/forward"
	"github.com/hawser-kv/hawser/proxy/move"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/standby"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// fakeSource is at revision 9, which its first put makes.
type fakeSource struct {
	pb.UnimplementedKVServer
	pb.UnimplementedLeaseServer
	// puts is told of each put, which is answered only then.
	puts    chan struct{}
	written *atomic.Int64
}

func (fakeSource) header() *pb.ResponseHeader { return &pb.ResponseHeader{ClusterId: 99, Revision: 9} }

func (s fakeSource) Put(ctx context.Context, _ *pb.PutRequest) (*pb.PutResponse, error) {
	select {
	case s.puts <- struct{}{}:
	case <-ctx.Done():
	}
	h := s.header()
	h.Revision += s.written.Add(1) - 1
	return &pb.PutResponse{Header: h}, nil
}

// DeleteRange returns a value of one MiB for each byte of the key.
func (s fakeSource) DeleteRange(_ context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	return &pb.DeleteRangeResponse{Header: s.header(), PrevKvs: []*mvccpb.KeyValue{{Value: make([]byte, len(r.Key)<<20)}}}, nil
}

func (s fakeSource) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{Header: s.header()}, nil
}

func (s fakeSource) LeaseTimeToLive(context.Context, *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	return &pb.LeaseTimeToLiveResponse{Header: s.header(), TTL: 42}, nil
}

func (s fakeSource) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	if _, err := stream.Recv(); err != nil {
		return err
	}
	return stream.Send(&pb.LeaseKeepAliveResponse{Header: s.header(), TTL: 42})
}

func startSource(t *testing.T) (*standby.Source, <-chan struct{}) {
	fake, server := fakeSource{puts: make(chan struct{}, 1), written: new(atomic.Int64)}, grpc.NewServer()
	pb.RegisterKVServer(server, fake)
	pb.RegisterLeaseServer(server, fake)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = server.Serve(l) }()
	t.Cleanup(server.Stop)
	return standby.NewSource(standby.SourceConfig{
		Members: []standby.Member{{Callers: dial(t, l.Addr().String()), Follower: dial(t, l.Addr().String())}},
		Copied:  func() int64 { return 0 }, AuthOutdated: func(context.Context, uint64) {},
		IsFenced: func(error) bool { return false }, Timeout: time.Minute,
	}), fake.puts
}

// startFollower starts a node whose gates go by the state of gate.
func startFollower(t *testing.T, gate *standby.Gate, tune ...func(*proxy.Config)) *testcluster.Node {
	return testcluster.Start(t, testcluster.Options{TuneServer: func(c *proxy.Config) {
		c.Role = gate
		c.AddOns = node.AddOns(gate, new(move.Moves))
		for _, change := range tune {
			change(c)
		}
	}})
}

// windowOfOne admits one request at a time, on an idle machine.
func windowOfOne() *admission.Controller {
	return admission.New(admission.Config{
		Window: 1, Now: background.Uptime, After: background.System{}.After, Congested: func() bool { return false },
		Background: workbudget.New(background.Uptime, new(monitor.Monitor), 2),
	}, func(int64, bool) bool { return true })
}

func dial(t *testing.T, target string, options ...grpc.DialOption) *grpc.ClientConn {
	conn, err := grpc.NewClient(target, append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// connect returns a connection that repeats no call, unlike that of the node's client.
func connect(t *testing.T, n *testcluster.Node) *grpc.ClientConn {
	return dial(t, "passthrough:///node", grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return n.Dial(ctx) }))
}

func httpGet(t *testing.T, n *testcluster.Node, path string) (code int, body []byte) {
	client := http.Client{Timeout: time.Minute, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return n.Dial(ctx) },
	}}
	resp, err := client.Get("http://localhost" + path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, body
}

func limited(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// revisions implements standby.Cluster.
type revisions func() int64

func (r revisions) LocalRevision() int64        { return r() }
func (revisions) Saw(int64)                     {}
func (revisions) Confirm(context.Context) error { return nil }

// forwardingGate has all of the source's revisions.
func forwardingGate(source *standby.Source) *standby.Gate {
	gate := standby.New(standby.Config{Cluster: revisions(func() int64 { return 99 }), Timeout: time.Minute})
	gate.Set(standby.State{Mode: standby.Following, Source: source})
	return gate
}

func TestWhatEachModeServes(t *testing.T) {
	ctx := limited(t)
	gate := forwardingGate(nil)
	n := startFollower(t, gate)
	conn := connect(t, n)
	kv, key := pb.NewKVClient(conn), []byte("a")
	errOf := func(_ any, err error) error { return err }
	for mode, want := range map[standby.Mode]struct{ serializable, probe, rest error }{
		standby.Loading:   {standby.ErrLoading, standby.ErrLoading, standby.ErrLoading},
		standby.Following: {nil, nil, standby.ErrStandby},
		standby.Stopped:   {nil, standby.ErrStopped, standby.ErrStopped},
		standby.Fenced:    {nil, followwire.ErrFenced, followwire.ErrFenced},
	} {
		gate.Set(standby.State{Mode: mode})
		get := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}
		for name, c := range map[string][2]error{
			"serializable": {errOf(kv.Range(ctx, &pb.RangeRequest{Key: key, Serializable: true})), want.serializable},
			"probe":        {errOf(kv.Range(ctx, &pb.RangeRequest{Key: []byte("health")})), want.probe},
			"linearizable": {errOf(kv.Range(ctx, &pb.RangeRequest{Key: key})), want.rest},
			"txn":          {errOf(kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{get}})), want.rest},
			"put":          {errOf(kv.Put(ctx, &pb.PutRequest{Key: key})), want.rest},
			"compact":      {errOf(kv.Compact(ctx, &pb.CompactionRequest{Revision: 1})), want.rest},
			"grant":        {errOf(pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 5})), want.rest},
			"role":         {errOf(pb.NewAuthClient(conn).RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "r"})), want.rest},
		} {
			if !errors.Is(c[0], c[1]) {
				t.Errorf("mode %d, %s: got %v, want %v", mode, name, c[0], c[1])
			}
		}
		for path, passes := range map[string]bool{"/readyz": want.probe == nil, "/health": want.probe == nil, "/livez": true, "/health?serializable=true": true} {
			if code, body := httpGet(t, n, path); (code == http.StatusOK) != passes {
				t.Errorf("mode %d, %s: %d %s", mode, path, code, body)
			}
		}
	}
}

func TestAReplicaThatHasNotFinishedALoadServesNothing(t *testing.T) {
	ctx := limited(t)
	gate := forwardingGate(nil)
	n := startFollower(t, gate)
	kv := pb.NewKVClient(connect(t, n))
	get := &pb.RangeRequest{Key: []byte("a"), Serializable: true}
	for loadedTo, want := range map[int64]error{1: nil, 2: standby.ErrLoading} { // the replica is at 1
		gate.Set(standby.State{Mode: standby.Following, LoadedTo: loadedTo})
		_, ofRange := kv.Range(ctx, get)
		_, ofTxn := kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: get}}}})
		stream, ofStream := kv.RangeStream(ctx, get)
		if ofStream == nil {
			_, ofStream = stream.Recv()
		}
		if !errors.Is(ofRange, want) || !errors.Is(ofTxn, want) || !errors.Is(ofStream, want) {
			t.Errorf("loaded to %d: got %v, %v and %v, want %v", loadedTo, ofRange, ofTxn, ofStream, want)
		}
	}
}

func TestForwardedCallsWaitForTheirRevision(t *testing.T) {
	ctx := limited(t)
	source, puts := startSource(t)
	// Each look at the local revision lets it advance by one.
	var local atomic.Int64
	var gate *standby.Gate
	gate = standby.New(standby.Config{Timeout: time.Minute, Cluster: revisions(func() int64 {
		defer gate.Advanced()
		return local.Add(1)
	})})
	gate.Set(standby.State{Mode: standby.Following, Source: source})
	n := startFollower(t, gate)
	conn := connect(t, n)
	kv := pb.NewKVClient(conn)

	put, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("a")})
	if h := put.GetHeader(); err != nil || h.Revision != 9 || h.ClusterId != n.Inside().Core().ClusterID || len(puts) != 1 || local.Swap(0) < 9 {
		t.Errorf("put: %v, %v", put, err)
	}
	if got, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("a")}); err != nil || got.Count != 0 || local.Load() < 9 {
		t.Errorf("read: %v, %v, at local revision %d", got, err, local.Load())
	}
	if got, err := pb.NewLeaseClient(conn).LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: 1}); got.GetTTL() != 42 {
		t.Errorf("time to live: %v, %v", got, err)
	}
	if got, err := n.Client().KeepAliveOnce(ctx, 1); err != nil || got.TTL != 42 {
		t.Errorf("keep-alive: %v, %v", got, err)
	}
}

func TestForwardedAndHeldWritesTakeMemoryButNoWindow(t *testing.T) {
	ctx := limited(t)
	source, puts := startSource(t)
	gate, admit := forwardingGate(source), windowOfOne()
	n := startFollower(t, gate, func(c *proxy.Config) { c.Admission = admit })
	kv := pb.NewKVClient(connect(t, n))
	done := make(chan error, 3)
	put := func() {
		_, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("a"), Value: make([]byte, 100<<10)})
		done <- err
	}
	awaitHeld := func(requests int64) {
		t.Helper()
		for tick := time.Tick(time.Millisecond); ctx.Err() == nil; <-tick {
			if lanes, held := admit.Stats(); held/(100<<10) == requests {
				if l := lanes[admission.BulkWrite]; l.InFlight != 0 || l.Waiting != 0 {
					t.Errorf("%d requests: %+v", requests, l)
				}
				return
			}
		}
		t.Fatalf("admission never counted %d requests", requests)
	}
	put() // fills the source's channel, so that the next one waits there
	go put()
	awaitHeld(1)
	gate.Set(standby.State{Mode: standby.Promoting, Source: source})
	go put()
	awaitHeld(2)
	if code, body := httpGet(t, n, "/readyz"); code != http.StatusOK {
		t.Errorf("/readyz during the promotion: %d %s", code, body)
	}
	gate.Set(standby.State{})
	<-puts
	if err := errors.Join(<-done, <-done, <-done); err != nil {
		t.Error(err)
	}
	awaitHeld(0)
}

func TestForwardedResponsesCountInTheBudget(t *testing.T) {
	responses := router.NewResponses(router.MinResponseBytes)
	ctx := limited(t)
	source, _ := startSource(t)
	gate := forwardingGate(source)
	var config proxy.Config
	startFollower(t, gate, func(c *proxy.Config) { config = *c })
	config.Router = router.New(router.Config{Responses: responses})
	config.RequestTimeout = 20 * time.Millisecond
	f := forward.New(&config, gate)
	remove := func(megabytes int) (*router.Share, error) {
		_, share, err := forward.Forward(f, ctx, source, &mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: make([]byte, megabytes)}})
		return share, err
	}
	share, err := remove(5)
	if held, _ := responses.Held(); err != nil || held < 10<<20 {
		t.Fatalf("%d bytes are held: %v", held, err)
	}
	if _, err := remove(5); !errors.Is(err, router.ErrTimeout) {
		t.Errorf("without room: %v", err)
	}
	share.Release()
	if _, err := remove(9); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("beyond the budget: %v", err)
	}
	if held, _ := responses.Held(); held != 0 {
		t.Errorf("%d bytes are still held", held)
	}
}
