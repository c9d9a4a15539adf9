package silence

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// Conn is a connection that can be dropped.
type Conn struct {
	net.Conn
	dropped atomic.Uint32
	bytes   atomic.Int64
	opening atomic.Pointer[[]byte]
	closing sync.Once
	closed  chan struct{}
}

// Drop discards everything in the given directions from now on.
func (c *Conn) Drop(d Direction) { c.dropped.Or(uint32(d)) }

func (c *Conn) drops(d Direction) bool { return c.dropped.Load()&uint32(d) != 0 }

// Bytes returns how much both ends have sent.
func (c *Conn) Bytes() int64 { return c.bytes.Load() }

// Hello decodes the dialler's first write.
func (c *Conn) Hello() (h Hello) {
	if b := c.opening.Load(); b != nil {
		_, _ = binary.Decode(*b, binary.BigEndian, &h) // too few bytes leave it zero
	}
	return h
}

// Works reports whether the connection is neither dropped nor closed.
func (c *Conn) Works() bool {
	select {
	case <-c.closed:
		return false
	default:
		return !c.drops(Both)
	}
}

func (c *Conn) Write(b []byte) (int, error) {
	if c.opening.Load() == nil {
		c.opening.Store(new(bytes.Clone(b)))
	}
	c.bytes.Add(int64(len(b)))
	if c.drops(FromDialler) {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func (c *Conn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		c.bytes.Add(int64(n))
		if !c.drops(ToDialler) || errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
		if err != nil {
			<-c.closed
			return 0, net.ErrClosed
		}
	}
}

// Close ends pending calls. The other end notices only if that direction works.
func (c *Conn) Close() error {
	c.closing.Do(func() { close(c.closed) })
	if c.drops(FromDialler) {
		return c.SetDeadline(time.Unix(1, 0))
	}
	return c.Conn.Close()
}
