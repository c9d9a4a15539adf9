package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proxy/router"
)

// ask is client.WhileNotServing for a gRPC handler. Errors are those of the router.
func ask[T client.Refusable](ctx context.Context, send func(done func(T, error)) (withdraw func())) (answer T, err error) {
	background.Run(ctx, func(t *background.Task) { answer, err = client.WhileNotServing(t, background.Forever, send) })
	return answer, askError(ctx, err)
}

// askError converts an error of client.WhileNotServing, run until ctx ends, to one of the router.
func askError(ctx context.Context, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, context.Canceled) && errors.Is(ctx.Err(), context.DeadlineExceeded):
		return router.ErrTimeout
	case errors.Is(err, context.Canceled) && ctx.Err() != nil:
		return ctx.Err()
	}
	return fmt.Errorf("%w (%w)", router.ErrUnknownFate, err)
}

// call calls another node, and waits for its answer.
func (f *Frontend) call(ctx context.Context, node uint64, method string, in, out proto.Message, timeout time.Duration) error {
	answered := make(chan error, 1)
	defer context.AfterFunc(ctx, f.Keyspace.Ranges.Call(node, method, in, out, timeout, func(err error) { answered <- err }))()
	return <-answered
}
