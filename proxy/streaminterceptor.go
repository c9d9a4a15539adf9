package proxy

import (
	"context"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/stages"
)

// stream is the interceptor of streams. Its steps are in the order of unary's.
func (c *calls) stream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	c.Guard.AwaitToken(ss.Context(), c.Router)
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
		var record *stages.Stopwatch
		s.ctx, record = stages.WithStopwatch(s.ctx, background.Uptime)
		record.KeepIntervals()
		defer c.tracer.AddStages(s.ctx, record)
	}
	m.started.Inc()
	start := time.Now()
	done := func(err error) {
		m.done(start, err)
		if info.FullMethod == pb.KV_RangeStream_FullMethodName {
			c.Inspector.Sampler.Calls.Count(true, time.Since(start), status.Code(err))
		}
	}
	if err := c.screen(s.ctx, info.FullMethod, nil, &c.streamVersions); err != nil {
		done(err)
		c.refusals.failed(s.ctx, info.FullMethod, nil, err)
		return err
	}
	err := firstRejection(s.ctx, info.FullMethod, c.addOns.StreamChecks)
	if err == nil {
		err = c.Guard.GuardStream(s, info, func(ss grpc.ServerStream) error { return c.limitStream(srv, ss, info.FullMethod, handler) })
	}
	done(err)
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

// countedStream counts the messages of a stream, and sends none once the data is withheld from its client.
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
	if err := s.calls.addOns.Withhold(s.ctx, s.method); err != nil {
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
