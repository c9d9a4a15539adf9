package inprocess

import (
	"context"
	"errors"
	"math"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// Server is what a gRPC server does around each unary call.
type Server struct {
	Codec       encoding.CodecV2
	Interceptor grpc.UnaryServerInterceptor
	// MaxRequestBytes is at most the size from which the server's transport rejects a request.
	MaxRequestBytes int
	// Context is the parent of the handlers' contexts, and Cancel ends it.
	Context context.Context
	Cancel  context.CancelFunc
}

// workers is the number of goroutines that keep their grown stacks between calls. Further calls start their own.
const workers = 4

// direct calls handlers without HTTP/2. They do not run on the caller's goroutine, where a stalled
// disk would outlast the deadline and a panic might be recovered with locks held.
// Messages are still encoded, so the two sides share no memory and the codec accounts for them.
type direct struct {
	addr     addr
	server   Server
	handlers map[string]func(ctx context.Context, decode func(any) error) (any, error)
	calls    sync.WaitGroup
	work     chan *call
	endWork  sync.Once
	mu       struct {
		sync.Mutex
		closed bool
	}
}

// ServeDirect must precede RegisterService, and both all calls.
func (d *direct) ServeDirect(s Server) {
	d.server, d.handlers = s, map[string]func(context.Context, func(any) error) (any, error){}
	for range workers {
		go func() {
			for c := range d.work {
				d.serve(c)
			}
		}()
	}
}

// RegisterService lets Invoke call the unary methods of a service.
func (d *direct) RegisterService(desc *grpc.ServiceDesc, impl any) {
	for _, m := range desc.Methods {
		d.handlers["/"+desc.ServiceName+"/"+m.MethodName] = func(ctx context.Context, decode func(any) error) (any, error) {
			return m.Handler(impl, ctx, decode, d.server.Interceptor)
		}
	}
}

// Invoke is the last interceptor of a connection to the server that has no credentials. It calls
// the handler directly, unless gRPC might treat the call differently.
func (d *direct) Invoke(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoker grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	_, isServed := d.handlers[method]
	request, isRequest := req.(proto.Message)
	response, isResponse := reply.(proto.Message)
	if !isServed || !isRequest || !isResponse || ctx.Err() != nil {
		return invoker(ctx, method, req, reply, cc, opts...)
	}
	encoded, err := proto.Marshal(request)
	if err != nil || len(encoded) > d.server.MaxRequestBytes || !d.applyOptions(opts, len(encoded)) || !d.begin() {
		return invoker(ctx, method, req, reply, cc, opts...)
	}
	switch err = d.call(ctx, method, encoded, response); {
	case err == nil:
		for _, o := range opts {
			if o, ok := o.(grpc.HeaderCallOption); ok {
				*o.HeaderAddr = metadata.MD{"content-type": {"application/grpc"}}
			}
		}
		return nil
	case ctx.Err() != nil:
		return status.FromContextError(ctx.Err()).Err()
	case d.server.Context.Err() != nil:
		return status.Error(codes.Unavailable, "the server has stopped")
	}
	if s, ok := status.FromError(err); ok {
		return s.Err()
	}
	return status.FromContextError(err).Err()
}

// applyOptions reports whether a direct call honours all options, as it does those of etcd's client and gateway.
func (d *direct) applyOptions(opts []grpc.CallOption, requestBytes int) bool {
	acceptsAnySize := false
	for _, o := range opts {
		switch o := o.(type) {
		case grpc.FailFastCallOption, grpc.StaticMethodCallOption, grpc.HeaderCallOption, grpc.TrailerCallOption:
		case grpc.PeerCallOption:
			*o.PeerAddr = peer.Peer{Addr: d.addr}
		case grpc.MaxRecvMsgSizeCallOption:
			acceptsAnySize = o.MaxRecvMsgSize >= math.MaxInt32
		case grpc.MaxSendMsgSizeCallOption:
			if requestBytes > o.MaxSendMsgSize {
				return false
			}
		default:
			return false
		}
	}
	return acceptsAnySize
}

func (d *direct) begin() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.mu.closed {
		d.calls.Add(1)
	}
	return !d.mu.closed
}

// call is a request on its way to a handler, and its stream for grpc.Method.
type call struct {
	ctx     context.Context
	method  string
	request []byte
	// done passes the ownership of response to the caller, unless abandoned closes first.
	done      chan error
	abandoned <-chan struct{}
	response  mem.BufferSlice
}

func (c *call) Method() string             { return c.method }
func (*call) SetHeader(metadata.MD) error  { return errors.ErrUnsupported }
func (*call) SendHeader(metadata.MD) error { return errors.ErrUnsupported }
func (*call) SetTrailer(metadata.MD) error { return errors.ErrUnsupported }

// call passes on only what a connection would: metadata, the deadline and cancellation. The caller
// may itself be a gRPC handler, whose context has the token and certificate of another client.
func (d *direct) call(caller context.Context, method string, request []byte, response proto.Message) error {
	ctx, cancel := context.WithCancel(d.server.Context)
	defer cancel()
	if deadline, ok := caller.Deadline(); ok {
		ctx = withDeadline{ctx, deadline}
	}
	md, _ := metadata.FromOutgoingContext(caller)
	c := &call{method: method, request: request, done: make(chan error), abandoned: caller.Done()}
	c.ctx = grpc.NewContextWithServerTransportStream(metadata.NewIncomingContext(ctx, md), c)
	if invariants.Enabled {
		d.verifyContext(c.ctx, caller)
	}
	select {
	case d.work <- c:
	default:
		go d.serve(c)
	}
	select {
	case <-c.abandoned:
		return caller.Err()
	case err := <-c.done:
		if err != nil {
			return err
		}
	}
	defer c.response.Free()
	if len(c.response) == 1 {
		return proto.Unmarshal(c.response[0].ReadOnlyData(), response)
	}
	return proto.Unmarshal(c.response.Materialize(), response)
}

// serve runs a call that begin has counted.
func (d *direct) serve(c *call) {
	defer d.calls.Done()
	s := &d.server
	decode := func(m any) error { return s.Codec.Unmarshal(mem.BufferSlice{mem.SliceBuffer(c.request)}, m) }
	result, err := d.handlers[c.method](c.ctx, decode)
	if err == nil {
		if c.response, err = s.Codec.Marshal(result); err != nil {
			err = status.Errorf(codes.Internal, "grpc: error while marshaling: %v", err)
		}
	}
	select {
	case c.done <- err:
	case <-c.abandoned:
		c.response.Free()
	}
}

// withDeadline reports a deadline that the caller's timer enforces.
type withDeadline struct {
	context.Context
	deadline time.Time
}

func (c withDeadline) Deadline() (time.Time, bool) { return c.deadline, true }
