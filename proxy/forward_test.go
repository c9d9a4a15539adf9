package proxy

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// fakeSource is at revision 9 and auth revision 5. Lease 1 has the key "v".
type fakeSource struct {
	pb.UnimplementedKVServer
	pb.UnimplementedLeaseServer
	pb.UnimplementedAuthServer
	// puts receives the metadata of each put.
	puts chan metadata.MD
}

func (fakeSource) header() *pb.ResponseHeader { return &pb.ResponseHeader{ClusterId: 99, Revision: 9} }

func (s fakeSource) Put(ctx context.Context, _ *pb.PutRequest) (*pb.PutResponse, error) {
	md, _ := metadata.FromIncomingContext(ctx)
	s.puts <- md
	return &pb.PutResponse{Header: s.header()}, nil
}

func (s fakeSource) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{Header: s.header()}, nil
}

func (s fakeSource) LeaseTimeToLive(context.Context, *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	return &pb.LeaseTimeToLiveResponse{Header: s.header(), TTL: 42, Keys: [][]byte{[]byte("v")}}, nil
}

func (s fakeSource) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	if _, err := stream.Recv(); err != nil {
		return err
	}
	return stream.Send(&pb.LeaseKeepAliveResponse{Header: s.header(), TTL: 42})
}

func (fakeSource) AuthStatus(context.Context, *pb.AuthStatusRequest) (*pb.AuthStatusResponse, error) {
	return &pb.AuthStatusResponse{Enabled: true, AuthRevision: 5}, nil
}

func (fakeSource) Authenticate(_ context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	return &pb.AuthenticateResponse{Token: "of." + r.Name}, nil
}

func startSource(t *testing.T) (*standby.Source, <-chan metadata.MD) {
	fake, server := fakeSource{puts: make(chan metadata.MD, 1)}, grpc.NewServer()
	pb.RegisterKVServer(server, fake)
	pb.RegisterLeaseServer(server, fake)
	pb.RegisterAuthServer(server, fake)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = server.Serve(l) }()
	t.Cleanup(server.Stop)
	asRoot := grpc.WithUnaryInterceptor(func(ctx context.Context, m string, req, resp any, cc *grpc.ClientConn, call grpc.UnaryInvoker, o ...grpc.CallOption) error {
		return call(metadata.AppendToOutgoingContext(ctx, "token", "follower"), m, req, resp, cc, o...)
	})
	return standby.NewSource(standby.SourceConfig{
		Callers: dial(t, l.Addr().String()), Follower: dial(t, l.Addr().String(), asRoot),
		IsFenced: func(error) bool { return false }, Timeout: time.Minute,
	}), fake.puts
}

func limited(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func TestWhatEachModeServes(t *testing.T) {
	b, ctx := newBackend(t, router.Config{}), limited(t)
	gate := standby.New(standby.Config{Revision: b.router.LocalRevision, Timeout: time.Minute})
	_, addr := startServer(t, b, func(c *Config) { c.Standby = gate })
	conn := dial(t, addr)
	kv, key := pb.NewKVClient(conn), []byte("a")
	errOf := func(_ any, err error) error { return err }
	for mode, want := range map[standby.Mode]struct{ serializable, probe, rest error }{
		standby.Loading:   {standby.ErrLoading, standby.ErrLoading, standby.ErrLoading},
		standby.Following: {nil, nil, standby.ErrStandby},
		standby.Fenced:    {nil, standby.ErrFenced, standby.ErrFenced},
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
		if code, body, _ := httpGet(t, addr, "/readyz"); (code == http.StatusOK) != (want.probe == nil) {
			t.Errorf("mode %d, /readyz: %d %s", mode, code, body)
		}
	}
}

func TestForwardedCallsWaitForTheirRevision(t *testing.T) {
	b, ctx := newBackend(t, router.Config{}), limited(t)
	source, puts := startSource(t)
	// Each look at the local revision lets it advance by one.
	var local atomic.Int64
	var gate *standby.Gate
	gate = standby.New(standby.Config{Timeout: time.Minute, Revision: func() int64 {
		defer gate.Advanced()
		return local.Add(1)
	}})
	gate.Set(standby.State{Mode: standby.Following, Source: source})
	_, addr := startServer(t, b, func(c *Config) { c.Standby = gate })
	conn := dial(t, addr)
	kv := pb.NewKVClient(conn)

	put, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("a")})
	if h := put.GetHeader(); err != nil || h.Revision != 9 || h.ClusterId != clusterID || len(puts) != 1 || local.Swap(0) < 9 {
		t.Errorf("put: %v, %v", put, err)
	}
	if got, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("a")}); err != nil || got.Count != 0 || local.Load() < 9 {
		t.Errorf("read: %v, %v, at local revision %d", got, err, local.Load())
	}
	if got, err := pb.NewLeaseClient(conn).LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: 1}); got.GetTTL() != 42 {
		t.Errorf("time to live: %v, %v", got, err)
	}
	if got, err := newClient(t, addr).KeepAliveOnce(ctx, 1); err != nil || got.TTL != 42 {
		t.Errorf("keep-alive: %v, %v", got, err)
	}
}

func TestForwardingKeepsTheCallersPermissions(t *testing.T) {
	source, puts := startSource(t)
	ctx := limited(t)
	token, err := source.Login(ctx, "u", "u", "password")
	if err != nil {
		t.Fatal(err)
	}
	denied := rpctypes.ErrGRPCPermissionDenied
	for name, c := range map[string]struct {
		ctx   context.Context
		view  AuthView
		key   string
		lease int64
		token []string
		err   error
	}{
		"token":                        {ctx: withMetadata(ctx, "token", token), view: onView{revision: 5}, key: "u", token: []string{"of.u"}},
		"anonymous":                    {ctx: ctx, view: onView{revision: 5}, key: "u"},
		"certificate":                  {ctx: withCertificate(ctx, "u"), view: onView{revision: 5}, key: "u", token: []string{"follower"}},
		"certificate, auth off here":   {ctx: withCertificate(ctx, "u"), view: off{}, key: "u"},
		"certificate, another's key":   {ctx: withCertificate(ctx, "u"), view: onView{revision: 5}, key: "v", err: denied},
		"certificate, another's lease": {ctx: withCertificate(ctx, "u"), view: onView{revision: 5}, key: "u", lease: 1, err: denied},
		"certificate, outdated roles":  {ctx: withCertificate(ctx, "u"), view: onView{revision: 4}, key: "u", err: standby.ErrAuthBehind},
	} {
		f := forwarder{guard: NewGuard(&states{view: c.view}, names{}, true), hdr: &header{meta: &backend{}}}
		_, _, err := f.write(c.ctx, source, &mvcc.Request{Put: &pb.PutRequest{Key: []byte(c.key), Lease: c.lease}})
		if !errors.Is(toGRPC(err), c.err) || (len(puts) == 1) != (c.err == nil) {
			t.Fatalf("%s: got %v, want %v; %d puts were forwarded", name, err, c.err, len(puts))
		}
		if c.err != nil {
			continue
		}
		md := <-puts
		if lent := slices.Contains(c.token, "follower"); !slices.Equal(md["token"], c.token) || !lent && len(md[gatewayHeader]) == 0 {
			t.Errorf("%s: the source got %v", name, md)
		}
	}
}
