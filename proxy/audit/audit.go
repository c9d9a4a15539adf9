// Package audit writes the audit log: a line of JSON for each call, with its caller, keys and
// result. docs/reference/audit.md describes the format. A record never holds a value, password or token,
// and a call never waits for the log's disk.
package audit

import (
	"cmp"
	"context"
	"io"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/logging"
)

// Config says where the log goes and what it holds.
type Config struct {
	// Open opens the destination for appending, at the start and after each failed write. It may
	// block. nil: there is no audit log.
	Open func() (io.WriteCloser, error)
	// Reads adds reads and watches.
	Reads bool
}

// Caller is who makes a call, and from where. Any field may be empty.
type Caller struct {
	// User is the authenticated user.
	User string `json:"user,omitempty"`
	// Tenant names the user's tenant. The keys and leases of its calls are as that tenant sees them.
	Tenant string `json:"tenant,omitempty"`
	// Prefix is the tenant's. Moving says that the tenant is closed, so that only the source of its move can answer.
	Prefix string `json:"prefix,omitempty"`
	Moving bool   `json:"moving,omitempty"`
	// Certificate is the common name of a verified certificate.
	Certificate string `json:"certificate,omitempty"`
	Remote      string `json:"remote,omitempty"`
	// Via is "gateway" or "console" for a call over HTTP.
	Via string `json:"via,omitempty"`
}

// Server is where a log is written.
type Server struct {
	Node, Cluster uint64
	// Incarnation tells apart the clusters that have had this ID. It returns 0 while there is none.
	Incarnation func() uint64
}

// Log records calls. It is safe for concurrent use.
type Log struct {
	journal  *journal
	server   Server
	reads    bool
	identify func(context.Context) Caller
}

// Open starts the audit log of a node. It fails if the destination cannot be opened, unless its
// disk is full or stalled.
func Open(cfg Config, server Server, identify func(context.Context) Caller, logger *zap.Logger) (*Log, error) {
	j, err := openJournal(cfg.Open, id(server.Node), logger)
	if err != nil {
		return nil, err
	}
	return &Log{journal: j, server: server, reads: cfg.Reads, identify: identify}, nil
}

// Close writes the buffered records, or gives up on them after two seconds. It may be called again.
func (l *Log) Close() { l.journal.close() }

// Collect exports the log's metrics.
func (l *Log) Collect(out logging.Samples) {
	j := l.journal
	out.Counter("hawser_audit_records_total", "Records written to the audit log.", float64(j.written.Load()))
	out.Counter("hawser_audit_dropped_records_total", "Audit records dropped because the buffer was full.", float64(j.dropped.Load()))
	out.Counter("hawser_audit_write_failures_total", "Failed writes to the audit log. Each is retried.", float64(j.failures.Load()))
	out.Gauge("hawser_audit_blocked_seconds", "How long the current write to the audit log has been stalled or failing.", j.blocked().Seconds())
}

// call is a call that may be recorded.
type call struct {
	log    *Log
	method string
	// wanted says that it is recorded whatever its result. Only then is caller known beforehand.
	wanted bool
	caller Caller
	// revokedKeys is set by RevokedKeys.
	revokedKeys bool
}

// callKey is the key of a *call in the context of a unary call.
type callKey struct{}

// begin identifies the caller before the call runs, since it may end the caller's token or
// turn authentication off.
func (l *Log) begin(ctx context.Context, method string, req any) call {
	class := classOf(method, req)
	c := call{log: l, method: method, wanted: class == always || class == read && l.reads}
	if c.wanted {
		c.caller = l.identify(ctx)
	}
	return c
}

// record describes an event of the call. resp is nil unless it has succeeded.
func (c *call) record(event string, req, resp any) *record {
	r := &record{Event: event, Call: strings.TrimPrefix(c.method, "/"), Caller: c.caller}
	r.User, r.Certificate, r.Remote, r.Prefix = nameText(r.User), nameText(r.Certificate), nameText(r.Remote), KeyText([]byte(r.Prefix))
	r.describe(req, resp)
	if r.Changed = resp != nil && (r.Changed || c.revokedKeys) && !r.Moving; r.Changed {
		r.Cluster, r.Incarnation = id(c.log.server.Cluster), id(c.log.server.Incarnation())
	}
	return r
}

// reidentify looks again for a missing user, of whom this node may have learned only during the call.
func (c *call) reidentify(ctx context.Context) {
	if c.caller.User == "" {
		c.caller = c.log.identify(ctx)
	}
}

// end records the call, if it is wanted or was denied.
func (c call) end(ctx context.Context, req, resp any, err error) {
	denied := isDenial(err)
	if !c.wanted && !denied {
		return
	}
	c.reidentify(ctx)
	if err != nil {
		resp = nil
	}
	r := c.record(eventCall, req, resp)
	r.Result = "ok"
	if err != nil {
		s, ok := status.FromError(err)
		if !ok {
			s = status.FromContextError(err) // as gRPC answers
		}
		r.Result, r.Code, r.Error = "error", s.Code().String(), nameText(s.Message())
	}
	if denied {
		r.Result = "denied"
	}
	c.log.journal.add(r)
}

// Unary runs a unary call and records it.
func (l *Log) Unary(ctx context.Context, method string, req any, handler grpc.UnaryHandler) (any, error) {
	c := l.begin(ctx, method, req)
	if c.wanted {
		ctx = context.WithValue(ctx, callKey{}, &c)
	}
	resp, err := handler(ctx, req)
	c.end(ctx, req, resp, err)
	return resp, err
}

// RevokedKeys notes that the call of a context has deleted the keys of a lease, which its response does not show.
func RevokedKeys(ctx context.Context) {
	if c, ok := ctx.Value(callKey{}).(*call); ok {
		c.revokedKeys = true
	}
}

// Step records a successful request that the call of a context has made, if it has changed a key. A lock's own
// record cannot do that: it comes after the wait, with whatever revision is the newest then.
func Step(ctx context.Context, req, resp any) {
	outer, ok := ctx.Value(callKey{}).(*call)
	if !ok {
		return
	}
	c := *outer
	c.reidentify(ctx)
	if r := c.record(eventStep, req, resp); r.Changed {
		r.Result = "ok"
		c.log.journal.add(r)
	}
}

// Stream runs a streaming call. It may last for days, so it is recorded twice: when it opens and
// when it ends. The watchers of a Watch stream have their own records, through Watch.
func (l *Log) Stream(ss grpc.ServerStream, info *grpc.StreamServerInfo, handler func(grpc.ServerStream) error) error {
	s := &stream{ServerStream: ss, call: l.begin(ss.Context(), info.FullMethod, nil), oneRequest: !info.IsClientStream}
	s.ctx = context.WithValue(ss.Context(), streamKey{}, s)
	if !s.oneRequest {
		s.opened()
	}
	err := handler(s)
	s.call.end(s.ctx, s.request, atRevision(s.revision), err)
	return err
}

type streamKey struct{}

// stream notes the request and the last revision of a call with one request.
type stream struct {
	grpc.ServerStream
	ctx        context.Context
	call       call
	oneRequest bool
	request    any
	revision   int64
}

func (s *stream) Context() context.Context { return s.ctx }

func (s *stream) opened() {
	if s.call.wanted {
		s.call.log.journal.add(s.call.record(eventOpen, s.request, nil))
	}
}

func (s *stream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if err == nil && s.oneRequest {
		s.request = m
		s.opened()
	}
	return err
}

func (s *stream) SendMsg(m any) error {
	if s.oneRequest {
		s.revision = max(s.revision, revisionOf(m))
	}
	return s.ServerStream.SendMsg(m)
}

// Watch records a request for a watcher, if the context is that of an audited stream. denied is
// why the caller may not have it, or empty.
func Watch(ctx context.Context, req *pb.WatchCreateRequest, revision int64, denied string) {
	s, ok := ctx.Value(streamKey{}).(*stream)
	if !ok {
		return
	}
	var err error
	if denied != "" {
		_, message, _ := strings.Cut(denied, " desc = ")
		err = status.Error(codes.PermissionDenied, cmp.Or(message, denied))
	}
	s.call.end(ctx, req, atRevision(revision), err)
}
