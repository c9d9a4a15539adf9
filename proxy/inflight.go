package proxy

import "sync"

// inFlight tracks work that may read the engine outside a gRPC handler. The zero value is open.
type inFlight struct {
	// running is read-locked by each piece of work, and locked for good by close.
	running sync.RWMutex
}

// enter reports whether work may begin. If so, leave must follow.
func (f *inFlight) enter() bool { return f.running.TryRLock() }

func (f *inFlight) leave() { f.running.RUnlock() }

// close refuses new work and waits for the rest. It is called once.
func (f *inFlight) close() { f.running.Lock() }
