package background

import (
	"math"
	"time"
)

// Forever is the timeout that never passes.
const Forever time.Duration = math.MaxInt64

// Runtime provides time and threads of control to a group.
type Runtime interface {
	// Now returns the current time.
	Now() time.Time
	// After calls f when d has passed, unless stop is called first.
	After(d time.Duration, f func()) (stop func())
	// Go starts f on a new thread. It does not run f itself.
	Go(f func(Thread)) Thread
}

// Thread is a goroutine or a coroutine.
type Thread interface {
	// Park suspends the thread until Unpark or the timeout, and reports whether it was the
	// timeout. It returns at once if Unpark was called since the last Park. Only the thread
	// itself calls it.
	Park(timeout time.Duration) (timedOut bool)
	// Unpark ends the current or the next Park. It does not block and does not run the thread.
	Unpark()
}

// System is the runtime of a server: goroutines and the system clock.
type System struct{}

// Now implements Runtime.
func (System) Now() time.Time { return time.Now() }

// After implements Runtime.
func (System) After(d time.Duration, f func()) (stop func()) {
	timer := time.AfterFunc(d, f)
	return func() { timer.Stop() }
}

// Go implements Runtime.
func (System) Go(f func(Thread)) Thread {
	g := &goroutine{unparked: make(chan struct{}, 1)}
	go f(g)
	return g
}

type goroutine struct {
	unparked chan struct{}
	timer    *time.Timer
}

func (g *goroutine) Park(timeout time.Duration) (timedOut bool) {
	if timeout == Forever {
		<-g.unparked
		return false
	}
	if g.timer == nil {
		g.timer = time.NewTimer(timeout)
	} else {
		g.timer.Reset(timeout)
	}
	select {
	case <-g.timer.C:
		return true
	case <-g.unparked:
		g.timer.Stop()
		return false
	}
}

func (g *goroutine) Unpark() { Wake(g.unparked) }
