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

// BulkClock is a task, or the clock of a client.
type BulkClock interface {
	Now() time.Time
	// Sleep reports whether the caller should go on.
	Sleep(time.Duration) bool
}

// Retries says how a load repeats a request.
type Retries struct{ Pause, Patience time.Duration }

// Do calls try until its error does not pass, or the patience is over. It returns the last error.
func (r Retries) Do(clock BulkClock, try func() (passes bool, _ error)) error {
	for began := clock.Now(); ; {
		passes, err := try()
		if !passes || clock.Now().Sub(began) >= r.Patience || !clock.Sleep(r.Pause) {
			return err
		}
	}
}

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

func callWithRetries[Req, Resp any](ctx context.Context, timeout, patience time.Duration, transient func(error) bool,
	rpc func(context.Context, Req, ...grpc.CallOption) (Resp, error), req Req) (resp Resp, _ error) {
	retries, failures := Retries{Pause: clientPause, Patience: patience}, 0
	err := retries.Do(clientClock{ctx}, func() (passes bool, err error) {
		limited, cancel := background.WithTimeout(ctx, timeout)
		defer cancel()
		resp, err = rpc(limited, req)
		if rpctypes.Error(err) == rpctypes.ErrTooManyRequests {
			return true, err
		}
		failures++
		return transient(err) && failures < transientTries, err
	})
	return resp, err
}

type clientClock struct{ ctx context.Context }

func (c clientClock) Now() time.Time { return background.RuntimeOf(c.ctx).Now() }

func (c clientClock) Sleep(d time.Duration) bool { return background.Sleep(c.ctx, d) }
