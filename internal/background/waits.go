package background

import (
	"context"
	"time"
)

// Code in a request's handler has a context and no task. The context carries the runtime, which is the
// system's unless the simulation has set its own.

// RequestRuntime provides time and threads of control.
type RequestRuntime interface {
	// Background returns a context with this runtime, for work that outlasts its request.
	Background() context.Context
	Now() time.Time
	// After is time.AfterFunc, and AfterEnd is context.AfterFunc. f must not wait.
	After(d time.Duration, f func()) (stop func())
	AfterEnd(ctx context.Context, f func()) (stop func())
	WithTimeout(context.Context, time.Duration) (context.Context, context.CancelFunc)
	Go(f func())
	// Run is Run for a task that starts no others.
	Run(context.Context, func(*Task))
	// Receive reports whether it has received from a channel, which may be nil, before the timeout or the context's end.
	Receive(ctx context.Context, from <-chan struct{}, timeout time.Duration) bool
}

// RuntimeKey is the key under which a context carries a RequestRuntime. Only the simulation sets it.
type RuntimeKey struct{}

// RuntimeOf returns the runtime of a context.
func RuntimeOf(ctx context.Context) RequestRuntime {
	if r, ok := ctx.Value(RuntimeKey{}).(RequestRuntime); ok {
		return r
	}
	return system{}
}

// WithTimeout is context.WithTimeout on the context's clock.
func WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return RuntimeOf(ctx).WithTimeout(ctx, d)
}

// WaitFor receives from a channel, and reports false if the context ends first.
func WaitFor(ctx context.Context, from <-chan struct{}) bool {
	return RuntimeOf(ctx).Receive(ctx, from, Forever)
}

// Sleep waits for d, and reports whether the context still lasts.
func Sleep(ctx context.Context, d time.Duration) bool {
	RuntimeOf(ctx).Receive(ctx, nil, d)
	return ctx.Err() == nil
}

type system struct{ System }

func (system) Background() context.Context { return context.Background() }

func (system) AfterEnd(ctx context.Context, f func()) (stop func()) {
	withdraw := context.AfterFunc(ctx, f)
	return func() { withdraw() }
}

func (system) WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, d)
}

func (system) Go(f func()) { go f() }

func (system) Run(ctx context.Context, f func(*Task)) { Run(ctx, f) }

func (system) Receive(ctx context.Context, from <-chan struct{}, timeout time.Duration) bool {
	var passed <-chan time.Time
	if timeout != Forever {
		passed = time.After(timeout)
	}
	select {
	case <-from:
		return true
	case <-passed:
	case <-ctx.Done():
	}
	return false
}
