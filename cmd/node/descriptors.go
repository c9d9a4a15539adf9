package node

import (
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"syscall"

	"go.uber.org/zap"
)

// Of the file descriptors that the process may have, the node keeps some for
// itself, as etcd does, so that clients cannot take what the engine needs: its
// tables, logs and manifest. Connections get the rest; more of them wait to be
// accepted.
const (
	// reservedDescriptors is what the node keeps, its tables included, where the
	// limit is small.
	reservedDescriptors = 150
	// otherDescriptors is the part of it that is not for the engine's tables: logs,
	// the manifest, directories, listeners, files being written, and the connections
	// of --listen-metrics-urls.
	otherDescriptors = 76
	// metricsConnections are for --listen-metrics-urls alone, so that clients that
	// hold all others do not starve health checks.
	metricsConnections = 16
)

// descriptorLimit is how many file descriptors the process may have, 0 if that is
// not known. The runtime has raised the soft limit to the hard one.
func descriptorLimit() uint64 {
	var l syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &l); err != nil {
		return 0
	}
	return uint64(l.Cur)
}

// connectionLimit returns what a limit of file descriptors leaves for connections beside the engine's
// open files. Both limits are 0 if there is none.
func connectionLimit(limit uint64, openFiles int) (int, error) {
	if limit == 0 {
		return 0, nil
	}
	if limit <= reservedDescriptors {
		return 0, fmt.Errorf("the limit of file descriptors is %d, and the server keeps %d for itself: raise it (ulimit -n, LimitNOFILE)",
			limit, reservedDescriptors)
	}
	return int(min(limit-uint64(openFiles+otherDescriptors), 1<<30)), nil
}

// places are those of the connections that there may be at once. Several listeners share them.
type places struct {
	taken chan struct{}
	log   *zap.Logger
	// full: they ran out, and a tenth of them was not free since.
	full atomic.Bool
	// open counts the connections. A listener also takes a place while it waits for one.
	open atomic.Int64
}

func newPlaces(n int, log *zap.Logger) *places {
	return &places{taken: make(chan struct{}, n), log: log}
}

// take waits for a place, unless closed is closed first.
func (p *places) take(closed <-chan struct{}) bool {
	select {
	case p.taken <- struct{}{}:
		return true
	default:
	}
	if !p.full.Swap(true) {
		p.log.Warn("connection limit reached; raise the file descriptor limit (ulimit -n, LimitNOFILE)",
			zap.Int("connections", cap(p.taken)))
	}
	select {
	case p.taken <- struct{}{}:
		return true
	case <-closed:
		return false
	}
}

func (p *places) leave() {
	<-p.taken
	if len(p.taken) <= cap(p.taken)*9/10 {
		p.full.Store(false)
	}
}

// limitedListener accepts a connection when a place is free.
type limitedListener struct {
	net.Listener
	places *places
	closed chan struct{}
	once   sync.Once
}

func (l *limitedListener) Accept() (net.Conn, error) {
	if !l.places.take(l.closed) {
		return nil, net.ErrClosed
	}
	c, err := l.Listener.Accept()
	if err != nil {
		l.places.leave()
		return nil, err
	}
	l.places.open.Add(1)
	return &limitedConn{Conn: c, places: l.places}, nil
}

func (l *limitedListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return l.Listener.Close()
}

// limitedConn leaves its place once, when it is closed.
type limitedConn struct {
	net.Conn
	places *places
	once   sync.Once
}

func (c *limitedConn) Close() error {
	err := c.Conn.Close()
	c.once.Do(func() {
		c.places.open.Add(-1)
		c.places.leave()
	})
	return err
}
