package inprocess

import (
	"context"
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

// Service is a gRPC service with what its server does around each unary call.
type Service struct {
	Desc        *grpc.ServiceDesc
	Impl        any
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
	service  Service
	handlers map[string]grpc.MethodHandler
	calls    sync.WaitGroup
	work     chan *call
	endWork  sync.Once
	mu       struct {
		sync.Mutex
		closed bool
	}
}

// ServeDirect lets Invoke call the unary methods of s. It must precede all calls.
func (d *direct) ServeDirect(s Service) {
	d.service, d.handlers = s, make(map[string]grpc.MethodHandler)
	for _, m := range s.Desc.Methods {
		d.handlers["/"+s.Desc.ServiceName+"/"+m.MethodName] = m.Handler
	}
	for range workers {
		go func() {
			for c := range d.work {
				d.serve(c)
			}
		}()
	}
}

// Invoke is the last interceptor of a connection to the endpoint that has no credentials. It calls
// the handler directly, unless gRPC might treat the call differently.
func (d *direct) Invoke(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoker grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	handler := d.handlers[method]
	request, isRequest := req.(proto.Message)
	response, isResponse := reply.(proto.Message)
	if handler == nil || !isRequest || !isResponse || ctx.Err() != nil {
		return invoker(ctx, method, req, reply, cc, opts...)
	}
	encoded, err := proto.Marshal(request)
	if err != nil || len(encoded) > d.service.MaxRequestBytes || !applyOptions(opts, len(encoded)) || !d.begin() {
		return invoker(ctx, method, req, reply, cc, opts...)
	}
	switch err = d.call(ctx, handler, encoded, response); {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return status.FromContextError(ctx.Err()).Err()
	case d.service.Context.Err() != nil:
		return status.Error(codes.Unavailable, "the embedded server has stopped")
	}
	if s, ok := status.FromError(err); ok {
		return s.Err()
	}
	return status.FromContextError(err).Err()
}

// applyOptions reports whether a direct call honours all options, as it does those of etcd's client.
func applyOptions(opts []grpc.CallOption, requestBytes int) bool {
	acceptsAnySize := false
	for _, o := range opts {
		switch o := o.(type) {
		case grpc.FailFastCallOption, grpc.StaticMethodCallOption:
		case grpc.PeerCallOption:
			*o.PeerAddr = peer.Peer{Addr: addr{}}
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

// call is a request on its way to a handler.
type call struct {
	ctx     context.Context
	handler grpc.MethodHandler
	request []byte
	// done passes the ownership of response to the caller, unless abandoned closes first.
	done      chan error
	abandoned <-chan struct{}
	response  mem.BufferSlice
}

// call passes on only what a connection would: metadata, the deadline and cancellation. The caller
// may itself be a gRPC handler, whose context has the token and certificate of another client.
func (d *direct) call(caller context.Context, handler grpc.MethodHandler, request []byte, response proto.Message) error {
	ctx, cancel := context.WithCancel(d.service.Context)
	defer cancel()
	if deadline, ok := caller.Deadline(); ok {
		ctx = withDeadline{ctx, deadline}
	}
	md, _ := metadata.FromOutgoingContext(caller)
	c := &call{ctx: metadata.NewIncomingContext(ctx, md), handler: handler, request: request, done: make(chan error), abandoned: caller.Done()}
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
	s := &d.service
	decode := func(m any) error { return s.Codec.Unmarshal(mem.BufferSlice{mem.SliceBuffer(c.request)}, m) }
	result, err := c.handler(s.Impl, c.ctx, decode, s.Interceptor)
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
