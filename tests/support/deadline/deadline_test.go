package deadline

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// recorder counts failures instead of reporting them.
type recorder struct {
	testing.TB
	failures int
}

func (r *recorder) Error(...any)          { r.failures++ }
func (r *recorder) Fatalf(string, ...any) { r.failures++ }

// silentStream never has a message.
type silentStream struct {
	grpc.ClientStream
	ctx context.Context
}

func (s silentStream) RecvMsg(any) error {
	<-s.ctx.Done()
	return s.ctx.Err()
}

func openSilent(ctx context.Context, _ *grpc.StreamDesc, _ *grpc.ClientConn, _ string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	return silentStream{ctx: ctx}, nil
}

func invokeSilent(ctx context.Context, _ string, _, _ any, _ *grpc.ClientConn, _ ...grpc.CallOption) error {
	return silentStream{ctx: ctx}.RecvMsg(nil)
}

func TestReceiveFailsOnlyWhenNothingComes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r, c := &recorder{TB: t}, make(chan int, 1)
		c <- 7
		if v := Receive(r, c); v != 7 || r.failures != 0 {
			t.Errorf("received %d with %d failures", v, r.failures)
		}
		if _, ok := ReceiveOK(r, c); ok || r.failures != 1 {
			t.Errorf("an empty channel: ok %v, %d failures", ok, r.failures)
		}
	})
}

func TestHangingCallsFailUnlessTheyMayWait(t *testing.T) {
	unary := func(ctx context.Context, g *guard) error { return g.unary(ctx, "/KV/Put", nil, nil, nil, invokeSilent) }
	stream := func(desc *grpc.StreamDesc) func(context.Context, *guard) error {
		return func(ctx context.Context, g *guard) error {
			s, err := g.stream(ctx, desc, nil, "/KV/Stream", openSilent)
			if err != nil {
				return err
			}
			return s.RecvMsg(nil)
		}
	}
	for _, tt := range []struct {
		name            string
		call            func(context.Context, *guard) error
		deadline, fails bool
	}{
		{"unary", unary, false, true},
		{"unary with its own deadline", unary, true, false},
		{"response stream", stream(&grpc.StreamDesc{ServerStreams: true}), false, true},
		{"watch", stream(&grpc.StreamDesc{ServerStreams: true, ClientStreams: true}), false, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithCancel(t.Context())
				defer time.AfterFunc(time.Hour, cancel).Stop()
				if tt.deadline {
					var stop func()
					ctx, stop = context.WithTimeout(ctx, time.Hour)
					defer stop()
				}
				r := &recorder{TB: t}
				err := tt.call(ctx, newGuard(r))
				if (status.Code(err) == codes.Aborted) != tt.fails || (r.failures == 1) != tt.fails {
					t.Errorf("%v, with %d failures", err, r.failures)
				}
			})
		})
	}
}
