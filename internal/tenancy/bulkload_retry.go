package tenancy

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/background"
)

const (
	// A client repeats a request clientPause apart: for limitPatience while the cluster is overloaded or a rate limit
	// is reached, and transientTries times after other errors that pass.
	clientPause    = 500 * time.Millisecond
	limitPatience  = time.Minute
	transientTries = 10
)

// RetriedCall makes one request, in tries that last up to timeout. It waits for a cluster that rejects it as one
// too many, which has no effect.
func RetriedCall[Req, Resp any](ctx context.Context, timeout time.Duration, rpc func(context.Context, Req, ...grpc.CallOption) (Resp, error), req Req) (Resp, error) {
	return callWithRetries(ctx, timeout, limitPatience, func(error) bool { return false }, rpc, req)
}

// Repeat is RetriedCall for a request that may be applied twice. It also repeats it after a transient error.
func Repeat[Req, Resp any](ctx context.Context, timeout time.Duration, transient func(error) bool,
	rpc func(context.Context, Req, ...grpc.CallOption) (Resp, error), req Req) (Resp, error) {
	return callWithRetries(ctx, timeout, limitPatience+transientTries*timeout, transient, rpc, req)
}

// callWithRetries repeats a request while its error passes, until the patience is over. It returns the last result.
func callWithRetries[Req, Resp any](ctx context.Context, timeout, patience time.Duration, transient func(error) bool,
	rpc func(context.Context, Req, ...grpc.CallOption) (Resp, error), req Req) (Resp, error) {
	now := background.RuntimeOf(ctx).Now
	for began, failures := now(), 0; ; {
		limited, cancel := background.WithTimeout(ctx, timeout)
		resp, err := rpc(limited, req)
		cancel()
		passes := rpctypes.Error(err) == rpctypes.ErrTooManyRequests
		if !passes {
			failures++
			passes = transient(err) && failures < transientTries
		}
		if !passes || now().Sub(began) >= patience || !background.Sleep(ctx, clientPause) {
			return resp, err
		}
	}
}
