package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/placement/retry"
	"github.com/hawser-kv/hawser/proxy/router"
)

// ask is retry.WhileNotServing for a gRPC handler. Errors are those of the router.
func ask[T retry.Answer](ctx context.Context, send func(done func(T, error)) (withdraw func())) (answer T, err error) {
	background.Run(ctx, func(t *background.Task) { answer, err = retry.WhileNotServing(t, background.Forever, send) })
	return answer, askError(ctx, err)
}

// askError converts an error of retry.WhileNotServing, run until ctx ends, to one of the router.
func askError(ctx context.Context, err error) error {
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil && errors.Is(err, context.Canceled):
		return endOf(ctx)
	}
	return fmt.Errorf("%w (%w)", router.ErrUnknownFate, err)
}

func endOf(ctx context.Context) error {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return router.ErrTimeout
	}
	return ctx.Err()
}
