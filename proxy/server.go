package proxy

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/encoding/gzip" // accepted when a client asks for it (etcd/X16)
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"

	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proto/adminpb"
	epb "github.com/hawser-kv/hawser/proto/electionpb"
	lpb "github.com/hawser-kv/hawser/proto/lockpb"
	"github.com/hawser-kv/hawser/proxy/admin"
	"github.com/hawser-kv/hawser/proxy/backupsource"
)

// maxHeaderBytes bounds the metadata of a request: tokens are some kilobytes at
// most, and gRPC's own bound of 16 MiB is an invitation.
const maxHeaderBytes = 256 * 1024

// MaxSendBytes is the size of the largest message that is sent: etcd's, and gRPC's
// own.
const MaxSendBytes = math.MaxInt32

// streamWorkers is the number of goroutines that gRPC keeps for requests: they
// have grown their stacks, which saves a tenth of a small request's CPU time.
// More requests at a time than that get goroutines of their own. An idle one
// costs some KiB of stack.
const streamWorkers = 512

// Bytes that a client may send without a word of the server, in one request and on one
// connection. If they are not given gRPC measures what is best, with a ping to the client
// for nearly each request where there are few. A larger request gets more when its turn comes.
const (
	streamWindow = 64 << 10
	connWindow   = 4 << 20
)

// httpLinesPerMinute is how often one message about HTTP requests is logged at most: enough for
// each of a kubelet's failed probes of liveness.
const httpLinesPerMinute = 10

// Server serves etcd's API, the admin service and the HTTP endpoints, gRPC and
// HTTP on the same listener.
type Server struct {
	cfg    Config
	addOns AddOns
	grpc   *grpc.Server
	http   *http.Server
	// sharedHTTP serves the HTTP/2 connections that may mix gRPC calls with other requests, and sharedGRPC their
	// calls. That is not grpc, whose GracefulStop would abort them.
	sharedHTTP *http.Server
	sharedGRPC *grpc.Server
	// arriving counts the connections that no server has yet, and sharedConns those of sharedHTTP.
	arriving    inFlight
	sharedConns sync.WaitGroup
	// metricsHTTP serves what ServeMetrics serves.
	metricsHTTP *http.Server
	health      *health.Server
	inProcess   *inProcess
	admin       *admin.Service
	auth        pb.AuthServer
	calls       *calls
	// gateway is nil if there is none.
	gateway *jsonGateway
	// lastConnection is the id of the newest connection.
	lastConnection atomic.Uint64
	// httpLog is for lines that anybody can cause with an HTTP request.
	httpLog *zap.Logger

	// draining is closed when Drain or Stop begins: the listeners close, and streams end. Stop ends the server's goroutines.
	draining              chan struct{}
	beginDrain, beginStop func()

	// Stop waits for the server's goroutines, and for the HTTP requests that may read the engine.
	running  sync.WaitGroup
	requests inFlight
}

// NewServer returns a server that is not serving yet.
func NewServer(cfg Config) (*Server, error) {
	return newServer(cfg, func(w *watchServer) pb.WatchServer { return w })
}

// newServer is NewServer. A test may have watch return another Watch service than the server's own.
func newServer(cfg Config, watch func(*watchServer) pb.WatchServer) (_ *Server, err error) {
	cfg.fillDefaults()
	if cfg.MaxRequestBytes < 0 || cfg.MaxRequestBytes > math.MaxInt32-grpcOverheadBytes {
		return nil, errors.New("proxy: MaxRequestBytes is out of range")
	}
	s := &Server{cfg: cfg, draining: make(chan struct{})}
	s.beginDrain = sync.OnceFunc(func() { close(s.draining) })
	s.httpLog = cfg.Logger.WithOptions(zap.WrapCore(func(c zapcore.Core) zapcore.Core {
		return zapcore.NewSamplerWithOptions(c, time.Minute, httpLinesPerMinute, 0)
	}))
	cfg.Metrics.registry.MustRegister(logging.Collector(s.cfg.collect))

	s.addOns = cfg.AddOns(&s.cfg)
	if s.calls, err = newCalls(&s.cfg, &s.addOns); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			s.calls.close()
		}
	}()

	codec := newCountingCodec(cfg.Metrics, cfg.Router.Responses())
	workers := uint32(streamWorkers)
	if cfg.Embedded != nil {
		workers = embeddedStreamWorkers
	}
	calls := []grpc.ServerOption{
		grpc.ForceServerCodecV2(codec),
		grpc.MaxRecvMsgSize(cfg.MaxRequestBytes + grpcOverheadBytes),
		grpc.MaxSendMsgSize(MaxSendBytes),
		grpc.MaxHeaderListSize(maxHeaderBytes),
		// Who stops a server closes the engine next, that handlers may still read.
		grpc.WaitForHandlers(true),
	}
	if s.calls.tracer != nil {
		calls = append(calls, s.calls.tracer.ServerOption())
	}
	spilled := spilledSender{s.calls, codec}
	remote := append(slices.Clip(calls), grpc.UnaryInterceptor(spilled.unary), grpc.StreamInterceptor(spilled.stream))
	s.sharedGRPC = grpc.NewServer(append(slices.Clip(remote), grpc.InTapHandle(beginSharedCall))...)
	s.grpc = grpc.NewServer(append(remote,
		grpc.Creds(frontDoor{insecure.NewCredentials(), s}),
		grpc.MaxConcurrentStreams(cfg.MaxConcurrentStreams),
		grpc.ConnectionTimeout(cfg.HeaderTimeout),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: cfg.KeepaliveMinTime, PermitWithoutStream: false}),
		grpc.NumStreamWorkers(workers),
		grpc.ReadBufferSize(0), // A connection has its own buffer.
		grpc.InitialWindowSize(streamWindow), grpc.InitialConnWindowSize(connWindow),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: cfg.KeepaliveInterval, Timeout: cfg.KeepaliveTimeout}),
	)...)
	kv, services, err := s.register(watch(&watchServer{Config: &s.cfg, wrap: s.addOns.Watch, refusals: s.calls.refusals, stopping: s.draining}))
	if err != nil {
		return nil, err
	}
	cfg.Metrics.registry.MustRegister(s.admin.Collector(s.isReady))
	if !cfg.NoGateway {
		if s.gateway, err = s.newJSONGateway(services, calls, codec); err != nil {
			return nil, fmt.Errorf("proxy: JSON gateway: %w", err)
		}
	}
	s.calls.bindMethods(s.grpc)

	handler := s.newHandler()
	s.http = s.newHTTPServer(handler)
	s.sharedHTTP = s.newSharedServer(handler)
	s.metricsHTTP = s.newHTTPServer(s.newHealthMux())
	if cfg.Embedded != nil {
		s.serveEmbedded(kv, codec)
	}
	untilStop, stop := context.WithCancel(context.Background())
	s.beginStop = stop
	s.running.Go(func() { cfg.Guard.FollowAuth(untilStop) })
	s.running.Go(func() { s.calls.watchLeader(untilStop) })
	return s, nil
}

// service is what each of a server's gRPC services is made of.
type service struct {
	*Config
	admitter admitter
	addOns   *AddOns
}

// register registers all services for clients, and returns the KV service and the way to register all those of etcd's API
// with another server.
func (s *Server) register(watch pb.WatchServer) (_ pb.KVServer, registerEtcd func(grpc.ServiceRegistrar), err error) {
	c, servers := &s.cfg, registrars{s.grpc, s.sharedGRPC}
	admit := admitter{Config: c, probes: new(atomic.Int32)}
	base := service{Config: c, admitter: admit, addOns: &s.addOns}
	s.enableSpilling()
	c.Router.Responses().Identify = admit.identify
	c.Router.Responses().Sending = stalledReaders{c.Router.Responses(), c.RequestTimeout, s.httpLog}.watch
	kv := &kvServer{service: base}
	lease := newLeaseService(base, s.draining)
	s.admin = admin.New(s.adminConfig())
	adminpb.RegisterAdminServer(servers, s.admin)
	adminpb.RegisterEventsServer(servers, s.admin)
	adminpb.RegisterQuotasServer(servers, s.admin)
	adminpb.RegisterTenantsServer(servers, s.admin)
	adminpb.RegisterTenantHistoryServer(servers, s.admin)
	adminpb.RegisterTenantImportsServer(servers, s.admin)
	adminpb.RegisterTenantMovesServer(servers, s.admin)
	adminpb.RegisterFollowServer(servers, s.addOns.Follow(s.admin))
	adminpb.RegisterTenantDeparturesServer(servers, s.addOns.Departures)
	adminpb.RegisterPreflightServer(servers, s.admin)
	adminpb.RegisterHoldsServer(servers, backupsource.Holds{Access: adminAccess{c.Guard}, Source: c.Backups})
	adminpb.RegisterPastServer(servers, c.pastServer(kv))
	s.health = health.NewServer()
	healthpb.RegisterHealthServer(servers, s.health)

	if s.inProcess, err = newInProcess(kv, lease, watch, uncountedCodec(c.Router.Responses()), c.Logger); err != nil {
		return nil, nil, fmt.Errorf("proxy: client of its own services: %w", err)
	}
	own := sessions{s.inProcess.client, s.draining}
	s.auth = &authServer{service: base}
	maintenance := &maintenanceServer{service: base}
	registerEtcd = func(on grpc.ServiceRegistrar) {
		pb.RegisterKVServer(kvHandlers{on, s.calls.refusals}, kv)
		pb.RegisterWatchServer(on, watch)
		pb.RegisterLeaseServer(on, lease)
		pb.RegisterAuthServer(on, s.auth)
		pb.RegisterClusterServer(on, &clusterServer{service: base})
		pb.RegisterMaintenanceServer(on, maintenance)
		lpb.RegisterLockServer(on, &lockServer{sessions: own})
		epb.RegisterElectionServer(on, &electionServer{sessions: own})
	}
	registerEtcd(servers)
	return kv, registerEtcd, nil
}

// RequestTimeout returns the time that the server allows a request.
func (s *Server) RequestTimeout() time.Duration { return s.cfg.RequestTimeout }

// ErrServerStopped is returned by Serve after Stop.
var ErrServerStopped = errors.New("proxy: server stopped")

// Serve serves gRPC and HTTP on l until Stop, or until l fails. The first bytes
// of a connection tell which server gets it (frontDoor); they must come
// within HeaderTimeout. It may be called for several listeners; it closes l.
func (s *Server) Serve(l net.Listener) error {
	return s.serveOn(mixedListener{l}, s.grpc.Serve)
}

// Drain makes health checks fail and stops taking connections and requests; it
// returns when those under way have ended, or with ctx.
func (s *Server) Drain(ctx context.Context) error {
	s.health.Shutdown()
	s.beginDrain()
	done := make(chan struct{})
	go func() {
		s.grpc.GracefulStop()
		s.cfg.Embedded.Drain()
		close(done)
	}()
	err := s.shutdownHTTP(ctx)
	s.stopShared()
	select {
	case <-done:
	case <-ctx.Done():
		err = errors.Join(err, ctx.Err())
		s.grpc.Stop()
		s.cfg.Embedded.Stop()
		<-done
	}
	return err
}

// Stop ends everything at once. Call Drain first for a clean end.
func (s *Server) Stop() {
	s.beginDrain()
	s.beginStop()
	s.stopShared()
	s.grpc.Stop()
	s.cfg.Embedded.Stop()
	if s.gateway != nil {
		s.gateway.stop()
	}
	s.inProcess.stop()
	s.http.Close()
	s.metricsHTTP.Close()
	s.requests.close()
	s.running.Wait()
	s.calls.close()
}
