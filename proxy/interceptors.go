package proxy

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// calls is what happens around every RPC: one interceptor for unary ones and
// one for streams, each with counters bound beforehand.
type calls struct {
	*Config
	refusals    *refusalLog
	withholding withholding
	// inner runs between unaryInterceptor and the handler.
	inner grpc.UnaryServerInterceptor

	methods       map[string]*methodMetrics
	unary, stream versions

	// leaderStreams are the streams that require a leader, to be cancelled
	// when there is none for long (etcd/X1).
	leaderStreams struct {
		sync.Mutex
		cancels map[*leaderStream]struct{}
	}
}

// methodMetrics are the counters of one method, with the names and labels of
// go-grpc-prometheus that dashboards know.
type methodMetrics struct {
	started, received, sent, succeeded prometheus.Counter
	// handled lacks only the label of the code.
	handled *prometheus.CounterVec
	// seconds is nil unless extensive metrics are asked for.
	seconds prometheus.Observer
}

// done counts the end of a call that began at start.
func (m *methodMetrics) done(start time.Time, err error) {
	if m.seconds != nil {
		m.seconds.Observe(time.Since(start).Seconds())
	}
	if err == nil {
		m.succeeded.Inc()
	} else {
		m.handled.WithLabelValues(status.Code(err).String()).Inc()
	}
}

// alertedCodes are those that etcd's alert rules count as failures, so its methods have them from the start.
// The zeros of all codes and methods would be most of a scrape.
var alertedCodes = []codes.Code{codes.Unknown, codes.FailedPrecondition, codes.ResourceExhausted, codes.Internal, codes.Unavailable, codes.DataLoss, codes.DeadlineExceeded}

// bindMethods makes the counters of every method that srv serves, at zero, and with ExtensiveMetrics its latency histogram.
func (c *calls) bindMethods(srv *grpc.Server) {
	m, extensive := c.Metrics, c.ExtensiveMetrics
	labels := []string{"grpc_type", "grpc_service", "grpc_method"}
	started := m.counters("grpc_server_started_total", "Total number of RPCs started on the server.", labels...)
	handled := m.counters("grpc_server_handled_total", "Total number of RPCs completed on the server, regardless of success or failure.", append(labels, "grpc_code")...)
	received := m.counters("grpc_server_msg_received_total", "Total number of RPC stream messages received on the server.", labels...)
	sent := m.counters("grpc_server_msg_sent_total", "Total number of gRPC stream messages sent by the server.", labels...)
	var seconds *prometheus.HistogramVec
	if extensive {
		seconds = m.factory.NewHistogramVec(prometheus.HistogramOpts{
			Name: "grpc_server_handling_seconds", Buckets: prometheus.DefBuckets,
			Help: "Histogram of response latency (seconds) of gRPC that had been application-level handled by the server.",
		}, labels)
	}
	for service, info := range srv.GetServiceInfo() {
		for _, method := range info.Methods {
			kind := "unary"
			switch {
			case method.IsClientStream && method.IsServerStream:
				kind = "bidi_stream"
			case method.IsClientStream:
				kind = "client_stream"
			case method.IsServerStream:
				kind = "server_stream"
			}
			mm := &methodMetrics{
				started:   started.WithLabelValues(kind, service, method.Name),
				received:  received.WithLabelValues(kind, service, method.Name),
				sent:      sent.WithLabelValues(kind, service, method.Name),
				succeeded: handled.WithLabelValues(kind, service, method.Name, codes.OK.String()),
				handled:   handled.MustCurryWith(prometheus.Labels{"grpc_type": kind, "grpc_service": service, "grpc_method": method.Name}),
			}
			if extensive {
				mm.seconds = seconds.WithLabelValues(kind, service, method.Name)
			}
			for _, code := range alertedCodes {
				if strings.HasPrefix(service, "etcdserverpb.") {
					mm.handled.WithLabelValues(code.String())
				}
			}
			c.methods["/"+service+"/"+method.Name] = mm
		}
	}
}

// maxClientVersions bounds the values of the label client_api_version, which
// clients choose.
const maxClientVersions = 64

// versions counts the requests of each client version (etcd/X2).
type versions struct {
	vec  *prometheus.CounterVec
	kind string
	mu   sync.RWMutex
	// bound has the counters of the versions seen, at most maxClientVersions;
	// what comes later is counted as "other".
	bound map[string]prometheus.Counter
}

func (v *versions) count(version string) {
	v.mu.RLock()
	c := v.bound[version]
	v.mu.RUnlock()
	if c == nil {
		v.mu.Lock()
		if len(v.bound) >= maxClientVersions {
			version = "other"
		}
		if c = v.bound[version]; c == nil {
			c = v.vec.WithLabelValues(v.kind, version)
			v.bound[version] = c
		}
		v.mu.Unlock()
	}
	c.Inc()
}

// newCalls returns the interceptors' state. The caller binds the methods.
func newCalls(cfg *Config, refusals *refusalLog, inner grpc.UnaryServerInterceptor) *calls {
	c := &calls{
		Config: cfg, refusals: refusals, withholding: withholding{cfg.Standby, cfg.Guard},
		inner: inner, methods: make(map[string]*methodMetrics),
	}
	c.unary = versions{vec: cfg.Metrics.clientRequests, kind: "unary", bound: make(map[string]prometheus.Counter)}
	c.stream = versions{vec: cfg.Metrics.clientRequests, kind: "stream", bound: make(map[string]prometheus.Counter)}
	c.leaderStreams.cancels = make(map[*leaderStream]struct{})
	return c
}

// admit looks at the client's metadata (etcd/X1, etcd/X2). needsLeader: the
// stream is to end when there is no leader.
func (c *calls) admit(ctx context.Context, v *versions) (needsLeader bool, err error) {
	version := "unknown"
	if vs := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey); len(vs) > 0 {
		version = vs[0]
		if !utf8.ValidString(version) {
			return false, toGRPC(errClientAPIVersion)
		}
	}
	v.count(version)
	if needsLeader = requiresLeader(ctx); needsLeader && c.Meta.Leader() == 0 {
		return false, toGRPC(errNoLeader)
	}
	return needsLeader, nil
}

// requiresLeader reports whether the client wants an error while there is no leader.
func requiresLeader(ctx context.Context) bool {
	vs := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)
	return len(vs) > 0 && vs[0] == rpctypes.MetadataHasLeader
}

// unaryInterceptor admits and counts a call, and logs it if it is refused, ambiguous or slow.
func (c *calls) unaryInterceptor(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	m := c.methods[info.FullMethod]
	m.started.Inc()
	m.received.Inc()
	start := time.Now()
	_, err := c.admit(ctx, &c.unary)
	if c.Members.IsLearner() && !learnerServes(info.FullMethod, req) {
		err = rpctypes.ErrGRPCNotSupportedForLearner
	}
	var resp any
	if err == nil {
		err = c.withholding.check(ctx, info.FullMethod)
	}
	if err == nil {
		resp, err = c.inner(ctx, req, info, handler)
	}
	m.sent.Inc()
	m.done(start, err)
	if err != nil {
		c.refusals.failed(ctx, info.FullMethod, req, err)
	}
	took := time.Since(start)
	countCall(c.Inspector.Sampler, req, took, err)
	if took > c.SlowRequest {
		c.logSlow(ctx, info.FullMethod, took, req, resp, err)
	}
	return resp, err
}

func (c *calls) streamInterceptor(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	m := c.methods[info.FullMethod]
	m.started.Inc()
	start := time.Now()
	needsLeader, err := c.admit(ss.Context(), &c.stream)
	if c.Members.IsLearner() && !learnerServes(info.FullMethod, nil) {
		err = rpctypes.ErrGRPCNotSupportedForLearner
	}
	if err == nil {
		err = c.withholding.check(ss.Context(), info.FullMethod)
	}
	if err != nil {
		m.done(start, err)
		c.refusals.failed(ss.Context(), info.FullMethod, nil, err)
		return err
	}
	counted := &countedStream{ServerStream: ss, m: m, method: info.FullMethod, withholding: c.withholding, refusals: c.refusals}
	if needsLeader {
		l := &leaderStream{countedStream: counted}
		l.ctx, l.cancel = context.WithCancelCause(ss.Context())
		c.leaderStreams.Lock()
		c.leaderStreams.cancels[l] = struct{}{}
		c.leaderStreams.Unlock()
		err = handler(srv, l)
		c.leaderStreams.Lock()
		delete(c.leaderStreams.cancels, l)
		c.leaderStreams.Unlock()
		if errors.Is(context.Cause(l.ctx), errNoLeader) {
			err = toGRPC(errNoLeader)
		}
		l.cancel(nil)
	} else {
		err = handler(srv, counted)
	}
	m.done(start, err)
	if info.FullMethod == pb.KV_RangeStream_FullMethodName {
		c.Inspector.Sampler.Calls.Count(true, time.Since(start), status.Code(err))
	}
	if err != nil && (ss.Context().Err() == nil || !info.IsClientStream) { // A client ends a watch by ending its context.
		c.refusals.failed(ss.Context(), info.FullMethod, nil, err)
	}
	switch status.Code(err) {
	case codes.OK, codes.Canceled, codes.DeadlineExceeded:
	default:
		service, method, _ := strings.Cut(strings.TrimPrefix(info.FullMethod, "/"), "/")
		c.Metrics.streamFailures.WithLabelValues("send", strings.ToLower(strings.TrimPrefix(service, "etcdserverpb.")+"/"+method)).Inc()
	}
	return err
}

// countedStream counts the messages of a stream, and sends none once the copy is withheld from its client.
type countedStream struct {
	grpc.ServerStream
	m           *methodMetrics
	method      string
	withholding withholding
	refusals    *refusalLog
}

func (s *countedStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if err == nil {
		s.m.received.Inc()
	}
	return err
}

func (s *countedStream) SendMsg(m any) error {
	if err := s.withholding.check(s.Context(), s.method); err != nil {
		return err
	}
	if r, ok := m.(*pb.WatchResponse); ok && r.Canceled {
		s.refusals.sampleWatcher(s.Context(), r)
	}
	err := s.ServerStream.SendMsg(m)
	if err == nil {
		s.m.sent.Inc()
	}
	return err
}

// leaderStream is a stream that ends when there is no leader.
type leaderStream struct {
	*countedStream
	ctx    context.Context
	cancel context.CancelCauseFunc
}

func (s *leaderStream) Context() context.Context { return s.ctx }

// noLeaderTimeouts is the number of election timeouts without a leader after
// which streams that require one are cancelled; ending them costs clients more
// than refusing new ones (etcd/X1).
const noLeaderTimeouts = 3

// watchLeader looks at the leader once in an election timeout: it counts changes, and cancels
// streams that require a leader when none is known for noLeaderTimeouts ticks.
// It returns when stop is closed.
func (c *calls) watchLeader(stop <-chan struct{}) {
	missing := 0
	var leader, term uint64
	for {
		select {
		case <-stop:
			return
		case <-time.After(c.Grid.Align(c.ElectionTimeout)):
		}
		if l, t := c.Meta.Leader(), c.Meta.Term(); l != 0 {
			if l != leader || t != term {
				leader, term = l, t
				c.Metrics.leaderChanges.Inc()
			}
			missing = 0
			continue
		}
		missing++
		if missing < noLeaderTimeouts {
			continue
		}
		c.leaderStreams.Lock()
		for l := range c.leaderStreams.cancels {
			l.cancel(errNoLeader)
		}
		clear(c.leaderStreams.cancels)
		c.leaderStreams.Unlock()
	}
}
