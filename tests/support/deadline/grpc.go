package deadline

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// callLimit is above Limit because shared clients also carry the largest requests of the tests.
const callLimit = 2 * Limit

// DialOptions appends options to opts that fail the test when a call without a deadline hangs.
// A response stream has that long for each message. Streams that may be idle are exempt: watches,
// keep-alives and observers. The server sees no deadline.
func DialOptions(tb testing.TB, opts ...grpc.DialOption) []grpc.DialOption {
	g := newGuard(tb)
	return append(opts, grpc.WithChainUnaryInterceptor(g.unary), grpc.WithChainStreamInterceptor(g.stream))
}

// guard cancels the calls of one test.
type guard struct {
	mu sync.Mutex
	// tb is nil once the test has ended.
	tb testing.TB
}

func newGuard(tb testing.TB) *guard {
	g := &guard{tb: tb}
	tb.Cleanup(func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.tb = nil
	})
	return g
}

// run cancels step if it hangs. The error then has a code that etcd's client does not retry.
func (g *guard) run(method string, cancel context.CancelFunc, step func() error) error {
	timer := time.AfterFunc(callLimit, cancel)
	if err := step(); timer.Stop() {
		return err
	}
	err := status.Errorf(codes.Aborted, "%s had no answer within %v", method, callLimit)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.tb != nil {
		g.tb.Error(err) // the caller may expect an error, or ignore it
	}
	return err
}

func (g *guard) unary(ctx context.Context, method string, in, out any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if _, ok := ctx.Deadline(); ok {
		return invoke(ctx, method, in, out, cc, opts...)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return g.run(method, cancel, func() error { return invoke(ctx, method, in, out, cc, opts...) })
}

func (g *guard) stream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	if _, ok := ctx.Deadline(); ok || desc.ClientStreams || strings.HasSuffix(method, "/Observe") {
		return open(ctx, desc, cc, method, opts...)
	}
	s := &guardedStream{guard: g, method: method}
	ctx, s.cancel = context.WithCancel(ctx)
	err := s.step(func() (err error) {
		s.ClientStream, err = open(ctx, desc, cc, method, opts...)
		return err
	})
	if err != nil {
		return nil, err
	}
	return s, nil
}

type guardedStream struct {
	grpc.ClientStream
	guard  *guard
	method string
	cancel context.CancelFunc
}

func (s *guardedStream) step(do func() error) error {
	err := s.guard.run(s.method, s.cancel, do)
	if err != nil {
		s.cancel()
	}
	return err
}

func (s *guardedStream) RecvMsg(m any) error {
	return s.step(func() error { return s.ClientStream.RecvMsg(m) })
}
