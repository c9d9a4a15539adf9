package proxy

import (
	"context"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/proxy/audit"
)

// calls is what happens around every RPC: one interceptor for unary ones and
// one for streams, each with counters bound beforehand.
type calls struct {
	*Config
	addOns   *AddOns
	refusals *refusalLog
	// audit and tracer are nil when they are off.
	audit  *audit.Log
	tracer *tracer

	methods                       map[string]*methodMetrics
	unaryVersions, streamVersions versions
}

// newCalls returns the interceptors' state, and opens the audit log and the tracer. The caller binds the methods.
func newCalls(cfg *Config, addOns *AddOns) (_ *calls, err error) {
	c := &calls{Config: cfg, addOns: addOns, refusals: newRefusalLog(cfg), methods: make(map[string]*methodMetrics)}
	c.unaryVersions = versions{vec: cfg.Metrics.clientRequests, kind: "unary", bound: make(map[string]prometheus.Counter)}
	c.streamVersions = versions{vec: cfg.Metrics.clientRequests, kind: "stream", bound: make(map[string]prometheus.Counter)}
	if cfg.Audit.Open != nil {
		if c.audit, err = audit.Open(cfg.Audit, audit.Server{Node: cfg.MemberID, Cluster: cfg.ClusterID, Incarnation: cfg.ClusterVersion.Incarnation}, cfg.Guard.AuditCaller, cfg.Logger); err != nil {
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
	return c.addOns.Withhold(ctx, method)
}

// unary is the interceptor of unary calls. It awaits a fresh token first, so that the audit log can name its user. The
// stage record, the spans and the audit record then include what the checks delay or reject.
func (c *calls) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	c.Guard.AwaitToken(ctx, c.Router)
	ctx, record := stages.WithStopwatch(ctx, background.Uptime)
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
		err = firstRejection(ctx, method, c.addOns.UnaryChecks)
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
