package router

import (
	"context"

	"github.com/hawser-kv/hawser/stages"
)

// waitForSequencer is wait for a request that the sequencer serves alone. One that changes
// something waits for the meta log.
func waitForSequencer[T any](ctx context.Context, r *Router, isWrite bool, start func(func(T, error)) (cancel func())) (T, error) {
	timing := stages.From(ctx)
	if isWrite {
		timing.Enter(stages.Replication)
	} else {
		timing.Enter(stages.Grant)
	}
	defer timing.Leave()
	return wait(ctx, r, isWrite, start)
}
