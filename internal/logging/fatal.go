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
	hooks   struct {
		// The first Fatal locks the mutex for good.
		sync.Mutex
		all map[*func(error)]struct{}
	}
)

// EnableFatal lets Fatal end the process. The owner of the process calls it; tests whose nodes share a
// process do not.
func EnableFatal() { enabled.Store(true) }

// OnFatal has hook called with the cause before the process ends. Hooks run concurrently, so a
// blocked one does not hold up the others. Once an exit has begun, OnFatal and remove never return.
func OnFatal(hook func(cause error)) (remove func()) {
	hooks.Lock()
	defer hooks.Unlock()
	if hooks.all == nil {
		hooks.all = make(map[*func(error)]struct{})
	}
	hooks.all[&hook] = struct{}{}
	return func() {
		hooks.Lock()
		defer hooks.Unlock()
		delete(hooks.all, &hook)
	}
}

// Fatal runs the hooks for at most hookTimeout and exits with code 1. Before EnableFatal it does nothing.
func Fatal(cause error) {
	if !enabled.Load() {
		return
	}
	time.AfterFunc(hookTimeout, func() { os.Exit(1) })
	hooks.Lock()
	var running sync.WaitGroup
	for hook := range hooks.all {
		running.Go(func() {
			defer func() { _ = recover() }() // A panic would change the exit code and cut off other hooks.
			(*hook)(cause)
		})
	}
	running.Wait()
	os.Exit(1)
}
