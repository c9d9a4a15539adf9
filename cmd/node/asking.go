package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// refusable is an answer of the sequencer that may be a refusal.
type refusable interface {
	GetRefused() bool
	GetReason() placementpb.RefusalReason
}

// ask asks the sequencer something that may be asked twice. While it does not serve it is
// asked again, until ctx ends. Errors are those of the router.
func ask[T refusable](ctx context.Context, send func(done func(T, error)) (withdraw func())) (T, error) {
	type answer struct {
		res T
		err error
	}
	var none T
	again := time.NewTimer(askAgainAfter)
	defer again.Stop()
	for {
		got := make(chan answer, 1)
		withdraw := send(func(res T, err error) { got <- answer{res, err} })
		select {
		case g := <-got:
			if g.err != nil {
				return none, fmt.Errorf("%w (%w)", router.ErrUnknownFate, g.err)
			}
			if !g.res.GetRefused() || g.res.GetReason() != placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING {
				return g.res, nil
			}
		case <-ctx.Done():
			withdraw()
			return none, endOf(ctx)
		}
		again.Reset(askAgainAfter)
		select {
		case <-again.C:
		case <-ctx.Done():
			return none, endOf(ctx)
		}
	}
}

func endOf(ctx context.Context) error {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return router.ErrTimeout
	}
	return ctx.Err()
}
