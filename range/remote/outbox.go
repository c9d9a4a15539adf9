package remote

import (
	"context"
	"sync"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/batching"
)

// outbox has the answers of one stream that wait to be sent.
type outbox[T any] struct {
	wake chan struct{} // of one element
	mu   sync.Mutex
	list []T
}

// startOutbox has send called with the answers, a batch in each turn, until it fails or ctx ends. stop
// ends that, and waits for send.
func startOutbox[T any](ctx context.Context, pacer *batching.Pacer, send func([]T) error) (q *outbox[T], stop func()) {
	q = &outbox[T]{wake: make(chan struct{}, 1)}
	ctx, cancel := context.WithCancel(ctx)
	var sending sync.WaitGroup
	sending.Go(func() {
		for loop := pacer.NewLoop(); background.WaitFor(ctx, q.wake); {
			loop.AwaitTurn()
			q.mu.Lock()
			list := q.list
			q.list = nil
			q.mu.Unlock()
			if len(list) > 0 && send(list) != nil {
				return // Recv ends, too
			}
		}
	})
	return q, func() { cancel(); sending.Wait() }
}

// add takes an answer. It does not block.
func (q *outbox[T]) add(answer T) {
	q.mu.Lock()
	q.list = append(q.list, answer)
	first := len(q.list) == 1
	q.mu.Unlock()
	if first {
		background.Wake(q.wake)
	}
}
