package inprocess

import (
	"context"
	"fmt"
	"math"
	"runtime/debug"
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

// direct runs handlers on the caller's goroutine, which saves HTTP/2 and its goroutine switches.
// Messages are still encoded, so the two sides share no memory and the codec accounts for them.
type direct struct {
	service  Service
	handlers map[string]grpc.MethodHandler
	calls    sync.WaitGroup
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
	defer d.calls.Done()
	defer crashOnPanic()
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

// call passes on only what a connection would: metadata, the deadline and cancellation. The caller
// may itself be a gRPC handler, whose context has the token and certificate of another client.
func (d *direct) call(caller context.Context, handler grpc.MethodHandler, request []byte, response proto.Message) error {
	s := &d.service
	ctx, cancel := context.WithCancel(s.Context)
	defer cancel()
	if caller.Done() != nil {
		defer context.AfterFunc(caller, cancel)()
	}
	if deadline, ok := caller.Deadline(); ok {
		ctx = withDeadline{ctx, deadline}
	}
	md, _ := metadata.FromOutgoingContext(caller)
	decode := func(m any) error { return s.Codec.Unmarshal(mem.BufferSlice{mem.SliceBuffer(request)}, m) }
	result, err := handler(s.Impl, metadata.NewIncomingContext(ctx, md), decode, s.Interceptor)
	if err != nil {
		return err
	}
	encoded, err := s.Codec.Marshal(result)
	if err != nil {
		return status.Errorf(codes.Internal, "grpc: error while marshaling: %v", err)
	}
	defer encoded.Free()
	if len(encoded) == 1 {
		return proto.Unmarshal(encoded[0].ReadOnlyData(), response)
	}
	return proto.Unmarshal(encoded.Materialize(), response)
}

// withDeadline reports a deadline that the caller's timer enforces.
type withDeadline struct {
	context.Context
	deadline time.Time
}

func (c withDeadline) Deadline() (time.Time, bool) { return c.deadline, true }

// crashOnPanic moves a handler's panic out of the reach of the caller, which might recover, as
// net/http does, and leave the server running with its locks held.
func crashOnPanic() {
	if cause := recover(); cause != nil {
		go panic(fmt.Sprintf("%v\n\n%s", cause, debug.Stack()))
		select {}
	}
}
