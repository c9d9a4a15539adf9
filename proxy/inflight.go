package proxy

import "sync"

// inFlight tracks work that may read the engine outside a gRPC handler. The zero value is open.
type inFlight struct {
	mu      sync.Mutex
	closed  bool
	running sync.WaitGroup
}

// enter reports whether work may begin. If so, leave must follow.
func (f *inFlight) enter() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.closed {
		f.running.Add(1)
	}
	return !f.closed
}

func (f *inFlight) leave() { f.running.Done() }

// close refuses new work and waits for the rest.
func (f *inFlight) close() {
	f.mu.Lock()
	f.closed = true
	f.mu.Unlock()
	f.running.Wait()
}
