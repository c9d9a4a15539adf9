package proxy

import (
	"context"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proxy/audit"
)

// calls is what happens around every RPC: one interceptor for unary ones and
// one for streams, each with counters bound beforehand.
type calls struct {
	*Config
	refusals *refusalLog
	// audit and tracer are nil when they are off.
	audit  *audit.Log
	tracer *tracer

	methods                       map[string]*methodMetrics
	unaryVersions, streamVersions versions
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

// newCalls returns the interceptors' state, and opens the audit log and the tracer. The caller binds the methods.
func newCalls(cfg *Config) (_ *calls, err error) {
	c := &calls{Config: cfg, refusals: newRefusalLog(cfg), methods: make(map[string]*methodMetrics)}
	c.unaryVersions = versions{vec: cfg.Metrics.clientRequests, kind: "unary", bound: make(map[string]prometheus.Counter)}
	c.streamVersions = versions{vec: cfg.Metrics.clientRequests, kind: "stream", bound: make(map[string]prometheus.Counter)}
	if cfg.Audit.Open != nil {
		if c.audit, err = audit.Open(cfg.Audit, audit.Server{Node: cfg.MemberID, Cluster: cfg.ClusterID, Incarnation: cfg.ClusterVersion.Incarnation}, cfg.Guard.auditCaller, cfg.Logger); err != nil {
			return nil, err
		}
		cfg.Metrics.registry.MustRegister(logging.Collector(c.audit.Collect))
	}
	if cfg.Tracing.Address != "" {
		if c.tracer, err = newTracer(cfg); err != nil {
			cfg.Logger.Warn("tracing is off because the collector's address is invalid", zap.Error(err))
		}
	}
	return c, nil
}

// close must follow the end of all calls. It may be called again.
func (c *calls) close() {
	if c.audit != nil {
		c.audit.Close()
	}
	if c.tracer != nil {
		c.tracer.Close()
	}
}

// screen counts the client's version (etcd/X2), and returns why this server takes no such call now. req is nil for a stream.
func (c *calls) screen(ctx context.Context, method string, req any, v *versions) error {
	version := "unknown"
	if vs := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey); len(vs) > 0 {
		version = vs[0]
	}
	valid := utf8.ValidString(version)
	if valid {
		v.count(version)
	}
	switch {
	case c.Members.IsLearner() && !learnerServes(method, req):
		return rpctypes.ErrGRPCNotSupportedForLearner
	case !valid:
		return rpctypes.ErrGRPCInvalidClientAPIVersion
	case requiresLeader(ctx) && c.Meta.Leader() == 0: // etcd/X1
		return rpctypes.ErrGRPCNoLeader
	}
	return c.checkWithheld(ctx, method)
}

// requiresLeader reports whether the client wants an error while there is no leader.
func requiresLeader(ctx context.Context) bool {
	vs := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)
	return len(vs) > 0 && vs[0] == rpctypes.MetadataHasLeader
}

// unary is the interceptor of unary calls. It awaits a fresh token first, so that the audit log can name its user. The
// stage record, the spans and the audit record then include what the checks delay or reject.
func (c *calls) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	c.awaitToken(ctx)
	ctx, record := background.WithStopwatch(ctx, background.Uptime)
	if c.tracer != nil && isTraced(ctx) {
		record.KeepIntervals()
		defer c.tracer.AddStages(ctx, record)
	}
	return c.audited(ctx, info.FullMethod, req, func(ctx context.Context, req any) (any, error) {
		return c.checkedUnary(ctx, info.FullMethod, req, handler)
	})
}

// audited makes a unary call, and records it if there is an audit log.
func (c *calls) audited(ctx context.Context, method string, req any, call grpc.UnaryHandler) (any, error) {
	if c.audit == nil {
		return call(ctx, req)
	}
	return c.audit.Unary(ctx, method, req, call)
}

// checkedUnary checks, limits and counts a call, and logs it if it is refused, ambiguous or slow.
func (c *calls) checkedUnary(ctx context.Context, method string, req any, handler grpc.UnaryHandler) (resp any, err error) {
	m := c.methods[method]
	m.started.Inc()
	m.received.Inc()
	start := time.Now()
	err = c.screen(ctx, method, req, &c.unaryVersions)
	if err == nil {
		err = c.Guard.checkTenantMethod(ctx, method)
	}
	if err == nil {
		err = c.checkDeparture(ctx)
	}
	if err == nil {
		resp, err = c.limitUnary(ctx, method, req, handler)
	}
	m.sent.Inc()
	m.done(start, err)
	if err != nil {
		c.refusals.failed(ctx, method, req, err)
	}
	took := time.Since(start)
	countCall(c.Inspector.Sampler, req, took, err)
	if took > c.SlowRequest {
		c.logSlow(ctx, method, took, req, resp, err)
	}
	return resp, err
}

// stream is the interceptor of streams. Its steps are in the order of unary's.
func (c *calls) stream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	c.awaitToken(ss.Context())
	if c.audit == nil {
		return c.checkedStream(srv, ss, info, handler)
	}
	return c.audit.Stream(ss, info, func(ss grpc.ServerStream) error { return c.checkedStream(srv, ss, info, handler) })
}

// checkedStream traces, checks, limits and counts a stream, and logs it if it is refused.
func (c *calls) checkedStream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	m := c.methods[info.FullMethod]
	s := &countedStream{ServerStream: ss, ctx: ss.Context(), calls: c, m: m, method: info.FullMethod}
	// A stream of many requests has no one sequence of stages.
	if c.tracer != nil && !info.IsClientStream && isTraced(s.ctx) {
		var record *background.Stopwatch
		s.ctx, record = background.WithStopwatch(s.ctx, background.Uptime)
		record.KeepIntervals()
		defer c.tracer.AddStages(s.ctx, record)
	}
	m.started.Inc()
	start := time.Now()
	if err := c.screen(s.ctx, info.FullMethod, nil, &c.streamVersions); err != nil {
		m.done(start, err)
		c.refusals.failed(s.ctx, info.FullMethod, nil, err)
		return err
	}
	err := c.Guard.checkTenantMethod(s.ctx, info.FullMethod)
	if err == nil {
		err = c.Guard.guardStream(s, info, func(ss grpc.ServerStream) error { return c.limitStream(srv, ss, info.FullMethod, handler) })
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
	ctx    context.Context
	calls  *calls
	m      *methodMetrics
	method string
}

func (s *countedStream) Context() context.Context { return s.ctx }

func (s *countedStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if err == nil {
		s.m.received.Inc()
	}
	return err
}

func (s *countedStream) SendMsg(m any) error {
	if err := s.calls.checkWithheld(s.ctx, s.method); err != nil {
		return err
	}
	if r, ok := m.(*pb.WatchResponse); ok && r.Canceled {
		s.calls.refusals.sampleWatcher(s.ctx, r)
	}
	err := s.ServerStream.SendMsg(m)
	if err == nil {
		s.m.sent.Inc()
	}
	return err
}

// sendingStream is a stream whose messages go through a function.
type sendingStream struct {
	grpc.ServerStream
	send func(m any) error
}

func (s sendingStream) SendMsg(m any) error { return s.send(m) }

// noLeaderTimeouts is the number of election timeouts without a leader after
// which streams that require one are cancelled; ending them costs clients more
// than refusing new ones (etcd/X1).
const noLeaderTimeouts = 3

// watchLeader looks at the leader once in an election timeout: it counts changes, and cancels
// streams that require a leader when none is known for noLeaderTimeouts ticks.
// It returns when ctx ends.
func (c *calls) watchLeader(ctx context.Context) {
	missing := 0
	var leader, term uint64
	for background.Sleep(ctx, c.Grid.Align(c.ElectionTimeout)) {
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
		for key := range c.Guard.streams.Range {
			if s := key.(*guardedStream); requiresLeader(s.ctx) {
				s.end(rpctypes.ErrGRPCNoLeader)
			}
		}
	}
}
