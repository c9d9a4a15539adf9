package proxy

import (
	"context"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/scrape"
	"github.com/hawser-kv/hawser/proxy/audit"
)

// observers give each call its stage record, its audit record and its spans. They wrap all other
// interceptors except freshTokens, so they also see the calls that those delay or reject.
type observers struct {
	// audit and tracer are nil when they are off.
	audit  *audit.Log
	tracer *tracer
}

func (o *observers) open(cfg *Config) (err error) {
	if cfg.Audit.Open != nil {
		if o.audit, err = audit.Open(cfg.Audit, audit.Server{Node: cfg.MemberID, Cluster: cfg.ClusterID, Incarnation: cfg.ClusterVersion.Incarnation}, cfg.Guard.auditCaller, cfg.Logger); err != nil {
			return err
		}
		cfg.Metrics.registry.MustRegister(scrape.Collector(o.audit.Collect))
	}
	if cfg.Tracing.Address != "" {
		if o.tracer, err = newTracer(cfg.Tracing, cfg.MemberID, cfg.Logger); err != nil {
			cfg.Logger.Warn("tracing is off because the collector's address is invalid", zap.Error(err))
		} else {
			cfg.Metrics.registry.MustRegister(o.tracer.Collector())
		}
	}
	return nil
}

// close must follow the end of all calls. It may be called again.
func (o *observers) close() {
	if o.audit != nil {
		o.audit.Close()
	}
	if o.tracer != nil {
		o.tracer.Close()
	}
}

// serverOption begins the span of each call, if tracing is on.
func (o *observers) serverOption() grpc.ServerOption {
	if o.tracer == nil {
		return grpc.EmptyServerOption{}
	}
	return o.tracer.ServerOption()
}

// audited makes a unary call, and records it if there is an audit log.
func (o *observers) audited(ctx context.Context, method string, req any, call grpc.UnaryHandler) (any, error) {
	if o.audit == nil {
		return call(ctx, req)
	}
	return o.audit.Unary(ctx, method, req, call)
}

func (o *observers) unary(next grpc.UnaryServerInterceptor) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		ctx, record := background.WithStopwatch(ctx, background.Uptime)
		if o.tracer != nil && isTraced(ctx) {
			record.KeepIntervals()
			defer o.tracer.AddStages(ctx, record)
		}
		return o.audited(ctx, info.FullMethod, req, func(ctx context.Context, req any) (any, error) {
			return next(ctx, req, info, handler)
		})
	}
}

func (o *observers) stream(next grpc.StreamServerInterceptor) grpc.StreamServerInterceptor {
	return func(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		// A stream of many requests has no one sequence of stages.
		if o.tracer != nil && !info.IsClientStream && isTraced(ss.Context()) {
			ctx, record := background.WithStopwatch(ss.Context(), background.Uptime)
			record.KeepIntervals()
			defer o.tracer.AddStages(ctx, record)
			ss = timedStream{ss, ctx}
		}
		if o.audit == nil {
			return next(srv, ss, info, handler)
		}
		return o.audit.Stream(ss, info, func(ss grpc.ServerStream) error { return next(srv, ss, info, handler) })
	}
}

// timedStream is a stream whose context has a stage record.
type timedStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s timedStream) Context() context.Context { return s.ctx }
