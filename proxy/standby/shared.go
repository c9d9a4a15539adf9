package standby

import (
	"context"
	"sync"

	"github.com/hawser-kv/hawser/internal/background"
)

// shared lets concurrent callers share a query. Each gets the result of one that began after its
// call, so the result is as fresh as that of a query of its own.
type shared[T any] struct {
	// query must have a time limit of its own.
	query func(context.Context) (T, error)

	mu      sync.Mutex
	running bool
	next    *result[T]
}

type result[T any] struct {
	done  chan struct{}
	value T
	err   error
}

func (s *shared[T]) get(ctx context.Context) (value T, err error) {
	r := s.join(background.RuntimeOf(ctx))
	if !background.WaitFor(ctx, r.done) {
		return value, ctx.Err()
	}
	return r.value, r.err
}

func (s *shared[T]) join(runtime background.RequestRuntime) *result[T] {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = &result[T]{done: make(chan struct{})}
	}
	if !s.running {
		s.running = true
		runtime.Go(func() { s.run(runtime.Background()) })
	}
	return s.next
}

func (s *shared[T]) run(ctx context.Context) {
	for {
		s.mu.Lock()
		r := s.next
		s.next, s.running = nil, r != nil
		s.mu.Unlock()
		if r == nil {
			return
		}
		r.value, r.err = s.query(ctx)
		close(r.done)
	}
}
