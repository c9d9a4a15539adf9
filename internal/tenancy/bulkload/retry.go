package bulkload

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/timing/waits"
)

const (
	// A client repeats a request clientPause apart: for limitPatience while the cluster is overloaded or a rate limit
	// is reached, and transientTries times after other errors that pass.
	clientPause    = 500 * time.Millisecond
	limitPatience  = time.Minute
	transientTries = 10
)

// Clock is a task, or the clock of a client.
type Clock interface {
	Now() time.Time
	// Sleep reports whether the caller should go on.
	Sleep(time.Duration) bool
}

// Retries says how a load repeats a request.
type Retries struct{ Pause, Patience time.Duration }

// Do calls try until its error does not pass, or the patience is over. It returns the last error.
func (r Retries) Do(clock Clock, try func() (passes bool, _ error)) error {
	for began := clock.Now(); ; {
		passes, err := try()
		if !passes || clock.Now().Sub(began) >= r.Patience || !clock.Sleep(r.Pause) {
			return err
		}
	}
}

// Client is how a command sends the requests of a load.
type Client struct {
	// Timeout bounds each try.
	Timeout time.Duration
	// Transient recognizes further errors that pass. It is nil unless a request may be applied twice.
	Transient func(error) bool
}

// Call makes one request. It waits for a cluster that rejects it as one too many, which has no effect.
func Call[Req, Resp any](ctx context.Context, c Client, rpc func(context.Context, Req, ...grpc.CallOption) (Resp, error), req Req) (resp Resp, _ error) {
	retries, failures := Retries{Pause: clientPause, Patience: limitPatience}, 0
	if c.Transient != nil {
		retries.Patience += transientTries * c.Timeout
	}
	err := retries.Do(clientClock{ctx}, func() (passes bool, err error) {
		limited, cancel := waits.WithTimeout(ctx, c.Timeout)
		defer cancel()
		resp, err = rpc(limited, req)
		if rpctypes.Error(err) == rpctypes.ErrTooManyRequests {
			return true, err
		}
		failures++
		return c.Transient != nil && c.Transient(err) && failures < transientTries, err
	})
	return resp, err
}

type clientClock struct{ ctx context.Context }

func (c clientClock) Now() time.Time { return waits.Of(c.ctx).Now() }

func (c clientClock) Sleep(d time.Duration) bool { return waits.Sleep(c.ctx, d) }
