package inprocess

import (
	"context"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

func TestDrainWaitsForDirectCallsAndStopCancelsThem(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		e, errConnection := NewEndpoint("test"), errors.New("left to the connection")
		served, stop := context.WithCancel(t.Context())
		e.ServeDirect(Server{Context: served, Cancel: stop})
		e.RegisterService(&grpc.ServiceDesc{ServiceName: "s", Methods: []grpc.MethodDesc{{
			MethodName: "Wait",
			Handler: func(_ any, ctx context.Context, _ func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
				<-ctx.Done()
				return nil, ctx.Err()
			},
		}}}, nil)
		call := func(ctx context.Context) error {
			connection := func(context.Context, string, any, any, *grpc.ClientConn, ...grpc.CallOption) error {
				return errConnection
			}
			return e.Invoke(ctx, "/s/Wait", new(emptypb.Empty), new(emptypb.Empty), nil, connection, grpc.MaxCallRecvMsgSize(math.MaxInt32))
		}
		limited, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := call(limited); status.Code(err) != codes.DeadlineExceeded {
			t.Errorf("with a deadline: %v", err)
		}

		result, drained := make(chan error, 1), make(chan bool, 1)
		go func() { result <- call(t.Context()) }()
		synctest.Wait()
		go func() { e.Drain(); drained <- true }()
		synctest.Wait()
		if len(result)+len(drained) > 0 {
			t.Error("Drain did not wait for the call")
		}
		if err := call(t.Context()); !errors.Is(err, errConnection) {
			t.Errorf("during Drain: %v", err)
		}
		e.Stop()
		if err := <-result; status.Code(err) != codes.Unavailable {
			t.Errorf("after Stop: %v", err)
		}
	})
}

func TestAStalledHandlerDoesNotOutlastTheDeadline(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		e, disk := NewEndpoint("test"), make(chan struct{})
		e.ServeDirect(Server{Context: t.Context(), Codec: encoding.GetCodecV2("proto")})
		e.RegisterService(&grpc.ServiceDesc{ServiceName: "s", Methods: []grpc.MethodDesc{{
			MethodName: "Read",
			Handler: func(any, context.Context, func(any) error, grpc.UnaryServerInterceptor) (any, error) {
				<-disk
				return wrapperspb.String("late"), nil
			},
		}}}, nil)
		reply := new(wrapperspb.StringValue)
		for range workers + 1 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			err := e.Invoke(ctx, "/s/Read", new(emptypb.Empty), reply, nil, nil, grpc.MaxCallRecvMsgSize(math.MaxInt32))
			if cancel(); status.Code(err) != codes.DeadlineExceeded {
				t.Errorf("got %v", err)
			}
		}
		close(disk)
		if e.Drain(); reply.Value != "" {
			t.Error("the reply changed after the call had returned")
		}
	})
}
