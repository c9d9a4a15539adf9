package engine

import (
	"sync"
	"sync/atomic"

	"github.com/hawser-kv/hawser/internal/logging"
)

// halter is the one path of an engine's fatal errors. Pebble's memory no longer matches its files
// after one, so any further write could make the difference durable.
type halter struct {
	// abort, which tests set, ends the process in their own way once writes have stopped. Otherwise the hawser
	// binary exits with code 1. In other programs the error becomes the Fault, and Pebble may panic.
	abort func(error)
	// survived, unless nil, is called if the process outlives the error.
	survived func(error)

	cause atomic.Pointer[FatalError]
	once  sync.Once
}

// halt stops all writes and ends the process. If the process goes on, it returns the first fatal
// error. The caller may hold any lock.
func (h *halter) halt(message string, cause error) *FatalError {
	h.cause.CompareAndSwap(nil, &FatalError{Message: message, Cause: cause})
	first := h.cause.Load()
	// Later callers wait here, so that no panic or orderly stop races with the exit.
	h.once.Do(func() {
		if h.abort != nil {
			h.abort(first)
		}
		logging.Fatal(first)
		if h.survived != nil {
			h.survived(first)
		}
	})
	return first
}

// check returns nil until the engine has halted, and then behaves like halt.
func (h *halter) check() error {
	if first := h.cause.Load(); first != nil {
		return h.halt(first.Message, first.Cause)
	}
	return nil
}
