// Package deadline bounds the waits of tests, so that a hang fails its own test instead of running
// into the timeout of the whole package.
package deadline

import (
	"context"
	"testing"
	"time"
)

// Limit is how long a test waits for one step. It allows for a loaded machine and the race detector.
const Limit = time.Minute

// Context returns a context for one step. It ends after Limit, or with the test.
func Context(tb testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(tb.Context(), Limit)
	tb.Cleanup(cancel)
	return ctx
}

// Receive is <-c, and fails the test after Limit.
func Receive[T any](tb testing.TB, c <-chan T) T {
	tb.Helper()
	v, _ := ReceiveOK(tb, c)
	return v
}

// ReceiveOK is Receive that also reports whether the channel is open.
func ReceiveOK[T any](tb testing.TB, c <-chan T) (v T, ok bool) {
	tb.Helper()
	select {
	case v, ok = <-c:
	case <-time.After(Limit):
		tb.Fatalf("received no %T within %v", v, Limit)
	}
	return v, ok
}
