// Package sendlimit keeps the send buffers of TCP sockets short while a link is full. It does not decide when that is, and
// does nothing except on Linux.
package sendlimit

import (
	"net"
	"sync/atomic"
	"time"
)

// The code in sendlimit*.go keeps the send buffers of a process's TCP sockets short while its link is full, as
// range/transport/DESIGN.md explains. It does not decide when that is, and does nothing except on Linux.

// Limiter has the rate that the sockets of a process share. It is safe for concurrent use.
type Limiter struct {
	// written counts the bytes of this tick. fullRate is the bytes per second of a full link, or 0.
	written, fullRate atomic.Int64
}

// Tick takes the state of the link, about once a second.
func (l *Limiter) Tick(elapsed time.Duration, linkFull bool) {
	rate := int64(float64(l.written.Swap(0)) / elapsed.Seconds())
	if rate = max(rate, l.fullRate.Load()/2); !linkFull {
		rate = 0
	}
	l.fullRate.Store(rate)
}

// Listen returns a listener whose connections are limited.
func (l *Limiter) Listen(inner net.Listener) net.Listener { return listener{inner, l} }

type listener struct {
	net.Listener
	limiter *Limiter
}

func (l listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return l.limiter.Limit(conn), err
}
