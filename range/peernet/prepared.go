package peernet

import (
	"context"
	"errors"
	"net"
)

// preparedListener is the result of Prepared.
type preparedListener struct {
	net.Listener
	ready chan arrival
	// ctx ends with Close, and with it the preparations.
	ctx    context.Context
	cancel context.CancelFunc
}

// arrival is a result of Accept.
type arrival struct {
	conn net.Conn
	err  error
}

// Prepared returns a listener that gives what prepare makes of each connection of inner, unless that is nil. Each
// call has a goroutine of its own, so nobody waits for a caller that is slow, or silent. Errors of inner are passed on.
func Prepared(inner net.Listener, prepare func(context.Context, net.Conn) net.Conn) net.Listener {
	l := &preparedListener{Listener: inner, ready: make(chan arrival)}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	go func() {
		for l.ctx.Err() == nil {
			raw, err := inner.Accept()
			switch {
			case errors.Is(err, net.ErrClosed):
				l.cancel()
			case err != nil:
				l.give(arrival{err: err})
			default:
				go func() {
					if conn := prepare(l.ctx, raw); conn != nil && !l.give(arrival{conn: conn}) {
						_ = conn.Close() // nobody has it
					}
				}()
			}
		}
	}()
	return l
}

func (l *preparedListener) give(a arrival) bool {
	select {
	case l.ready <- a:
		return true
	case <-l.ctx.Done():
		return false
	}
}

func (l *preparedListener) Accept() (net.Conn, error) {
	select {
	case a := <-l.ready:
		return a.conn, a.err
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

func (l *preparedListener) Close() error {
	l.cancel()
	return l.Listener.Close()
}
