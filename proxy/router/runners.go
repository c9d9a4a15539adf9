package router

import "sync/atomic"

// maxIdleRunners is about the requests that one frame from another node starts.
const maxIdleRunners = 128

// runners is the default of Config.Go. It reuses goroutines, because a new one would grow its stack
// for each step of a delegated request. No function waits for another.
type runners struct {
	// next is unbuffered, so only an idle goroutine takes from it.
	next    chan func()
	idle    atomic.Int32
	stopped <-chan struct{}
}

func (p *runners) run(f func()) {
	select {
	case p.next <- f:
	default:
		go func() {
			for next := f; next != nil; next = p.await() {
				next()
			}
		}()
	}
}

// await returns the next function, or nil if the goroutine should end.
func (p *runners) await() func() {
	defer p.idle.Add(-1)
	if p.idle.Add(1) > maxIdleRunners {
		return nil
	}
	select {
	case f := <-p.next:
		return f
	case <-p.stopped:
		return nil
	}
}
