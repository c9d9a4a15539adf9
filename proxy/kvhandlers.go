package proxy

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// kvHandlers registers services with a server that has a unary interceptor. It replaces the generated
// handlers of reads and writes, which allocate for each call what can be bound once, and report no oversized request.
type kvHandlers struct {
	grpc.ServiceRegistrar
	refusals *refusalLog
}

func (r kvHandlers) RegisterService(desc *grpc.ServiceDesc, impl any) {
	own := *desc
	own.Methods = slices.Clone(desc.Methods)
	for i := range own.Methods {
		m := &own.Methods[i]
		switch info := (&grpc.UnaryServerInfo{Server: impl, FullMethod: "/" + desc.ServiceName + "/" + m.MethodName}); info.FullMethod {
		case pb.KV_Put_FullMethodName:
			m.Handler = kvHandler(info, impl.(pb.KVServer).Put, r.refusals)
		case pb.KV_Txn_FullMethodName:
			m.Handler = kvHandler(info, impl.(pb.KVServer).Txn, r.refusals)
		case pb.KV_Range_FullMethodName:
			m.Handler = kvHandler(info, impl.(pb.KVServer).Range, r.refusals)
		case pb.KV_DeleteRange_FullMethodName:
			m.Handler = kvHandler(info, impl.(pb.KVServer).DeleteRange, r.refusals)
		}
	}
	r.ServiceRegistrar.RegisterService(&own, impl)
}

// kvHandler returns the handler of one method. Requests that carry values are received in turns.
func kvHandler[Request, Response any](info *grpc.UnaryServerInfo, serve func(context.Context, *Request) (Response, error), refusals *refusalLog) grpc.MethodHandler {
	handler := func(ctx context.Context, request any) (any, error) { return serve(ctx, request.(*Request)) }
	inTurns := info.FullMethod == pb.KV_Put_FullMethodName || info.FullMethod == pb.KV_Txn_FullMethodName
	return func(_ any, ctx context.Context, decode func(any) error, interceptor grpc.UnaryServerInterceptor) (_ any, err error) {
		growStack(0)
		request := new(Request)
		if c := connectionOf(ctx); inTurns && c != nil {
			err = c.receive(ctx, decode, request)
		} else {
			err = decode(request)
		}
		if err != nil {
			refusals.received(ctx, info.FullMethod, err)
			return nil, err
		}
		return interceptor(ctx, request, info, handler)
	}
}

// growStack grows the goroutine's stack to the 16 KiB that a request needs, while it has few frames to
// move. Each garbage collection shrinks the stacks of gRPC's idle workers, and doubling them from deep
// inside the router is expensive. Callers pass 0; the rest only keeps the compiler from removing the frame.
//
//go:noinline
func growStack(i int) byte {
	if i == 0 {
		return 0
	}
	var frame [10 << 10]byte
	frame[i] = 1
	return frame[i/2]
}
