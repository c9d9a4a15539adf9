package logging

import (
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// This file ends the process after an error that it must not outlive. There is no orderly stop,
// because the caller may hold any lock. The state is global, like the process.

// hookTimeout bounds the hooks, which may wait for a failed disk or for the reader of a pipe.
const hookTimeout = 2 * time.Second

var (
	enabled atomic.Bool
	// The first Fatal locks hooksMu for good.
	hooksMu sync.Mutex
	hooks   = map[*func(error)]struct{}{}
)

// EnableFatal lets Fatal end the process. The owner of the process calls it; tests whose nodes share a
// process do not.
func EnableFatal() { enabled.Store(true) }

// OnFatal has hook called with the cause before the process ends. Hooks run concurrently, so a
// blocked one does not hold up the others. Once an exit has begun, OnFatal and remove never return.
func OnFatal(hook func(cause error)) (remove func()) {
	hooksMu.Lock()
	defer hooksMu.Unlock()
	hooks[&hook] = struct{}{}
	return func() {
		hooksMu.Lock()
		defer hooksMu.Unlock()
		delete(hooks, &hook)
	}
}

// Fatal runs the hooks for at most hookTimeout and exits with code 1. Before EnableFatal it does nothing.
func Fatal(cause error) {
	if !enabled.Load() {
		return
	}
	time.AfterFunc(hookTimeout, func() { os.Exit(1) })
	hooksMu.Lock()
	var running sync.WaitGroup
	for hook := range hooks {
		running.Go(func() {
			defer func() { _ = recover() }() // A panic would change the exit code and cut off other hooks.
			(*hook)(cause)
		})
	}
	running.Wait()
	os.Exit(1)
}
