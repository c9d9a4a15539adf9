package peernet

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/support/bubble"
	"github.com/hawser-kv/hawser/tests/support/silence"
)

// wire is one direction of a connection in memory, for the virtual time of package synctest.
type wire struct {
	chunks chan []byte
	unread []byte
}

// wireConn buffers like a socket. Only read deadlines work.
type wireConn struct {
	net.Conn // an unused pipe, for the addresses
	in, out  *wire
	// closed is shared by both ends, and pace is the time that a chunk takes.
	closed   context.Context
	hangUp   func()
	pace     *atomic.Int64
	deadline *time.Timer
}

func (c *wireConn) Write(b []byte) (int, error) {
	for rest := bytes.Clone(b); len(rest) > 0; {
		n := min(len(rest), 1<<10)
		select {
		case c.out.chunks <- rest[:n]:
			rest = rest[n:]
		case <-c.closed.Done():
			return 0, net.ErrClosed
		}
	}
	return len(b), nil
}

func (c *wireConn) Read(b []byte) (int, error) {
	for len(c.in.unread) == 0 {
		select {
		case c.in.unread = <-c.in.chunks:
			<-time.After(time.Duration(c.pace.Load() * int64(len(c.in.unread)) >> 10))
		case <-c.deadline.C:
			return 0, os.ErrDeadlineExceeded
		case <-c.closed.Done():
			if len(c.in.chunks) == 0 {
				return 0, io.EOF
			}
		}
	}
	n := copy(b, c.in.unread)
	c.in.unread = c.in.unread[n:]
	return n, nil
}

func (c *wireConn) Close() error                  { c.hangUp(); return nil }
func (c *wireConn) SetDeadline(t time.Time) error { return c.SetReadDeadline(t) }

func (c *wireConn) SetReadDeadline(t time.Time) error {
	if c.deadline.Stop(); !t.IsZero() {
		c.deadline.Reset(time.Until(t))
	}
	return nil
}

// wirePort is a listener that accepts nothing while it is paused.
type wirePort struct {
	net.Listener
	ctx     context.Context
	backlog chan net.Conn
	paused  atomic.Pointer[chan struct{}]
}

func (p *wirePort) Accept() (net.Conn, error) {
	select {
	case conn := <-p.backlog:
		if resumed := p.paused.Load(); resumed != nil {
			<-*resumed
		}
		return conn, nil
	case <-p.ctx.Done():
		return nil, net.ErrClosed
	}
}

// wired is a cluster of quiet nodes in memory. Node 0 is a standalone proxy.
type wired struct {
	t       *testing.T
	box     silence.Box
	pace    atomic.Int64
	nodes   []*Network
	ports   map[string]*wirePort
	streams []net.Listener
	// cut refuses connections between nodes 1 and 2.
	cut bool
	// election2 is the election timeout of node 2, if it differs.
	election2 time.Duration
}

func wireAddress(id uint64) string { return fmt.Sprintf("node%d:1", id) }

func (w *wired) start(t *testing.T, members uint64) *wired {
	w.t = t
	if w.ports == nil {
		w.ports = map[string]*wirePort{}
	}
	t.Cleanup(func() { w.pace.Store(0); w.box.Close(); <-time.After(time.Minute) })
	for id := range members + 1 {
		cfg := Config{ClusterID: 0xc1, NodeID: id, ElectionTimeout: testElection, Proxy: noProxy}
		cfg.Dial = func(_ context.Context, _, address string) (net.Conn, error) { return w.connect(id, address) }
		if id == 2 && w.election2 != 0 {
			cfg.ElectionTimeout = w.election2
		}
		n, port := newComplete(cfg), &wirePort{ctx: t.Context(), backlog: make(chan net.Conn, 1000)}
		t.Cleanup(n.Stop)
		w.nodes, w.streams, w.ports[wireAddress(id)] = append(w.nodes, n), append(w.streams, n.Listen(port)), port
	}
	for id := range members + 1 {
		urls := map[uint64][]string{}
		for other := uint64(1); other <= members; other++ {
			urls[other] = []string{"http://" + wireAddress(other)}
		}
		delete(urls, id)
		setPeers(t, w.nodes[id], urls)
	}
	<-time.After(3 * testElection)
	return w
}

func (w *wired) connect(from uint64, address string) (net.Conn, error) {
	if w.cut && (from == 1 || from == 2) && address == wireAddress(3-from) {
		return nil, errors.New("no route")
	}
	up, down := &wire{chunks: make(chan []byte, 512)}, &wire{chunks: make(chan []byte, 512)}
	closed, hangUp := context.WithCancel(w.t.Context())
	pipe, _ := net.Pipe()
	w.ports[address].backlog <- &wireConn{pipe, up, down, closed, hangUp, &w.pace, time.NewTimer(time.Hour)}
	return w.box.Wrap(&wireConn{pipe, down, up, closed, hangUp, &w.pace, time.NewTimer(time.Hour)}), nil
}

// streamEnd reads all the time, as gRPC does, unless it is held.
type streamEnd struct {
	net.Conn
	got   chan []byte
	ended chan error
	held  atomic.Pointer[chan struct{}]
}

func newStreamEnd(t *testing.T, conn net.Conn, err error) *streamEnd {
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	e := &streamEnd{Conn: conn, got: make(chan []byte, 1000), ended: make(chan error, 1)}
	go func() {
		for b := make([]byte, maxPayload); ; {
			n, err := conn.Read(b)
			if err != nil {
				e.ended <- err
				return
			}
			if released := e.held.Load(); released != nil {
				<-*released
			}
			e.got <- bytes.Clone(b[:n])
		}
	}()
	return e
}

// open returns both ends of an idle stream to node 2, and the connections that carry it.
func (w *wired) open(from uint64) (dialler, acceptor *streamEnd, legs []*silence.Conn) {
	before := len(w.box.Conns())
	conn, err := w.nodes[from].Dial(w.t.Context(), 2)
	dialler, legs = newStreamEnd(w.t, conn, err), w.box.Conns()[before:]
	conn, err = w.streams[2].Accept()
	acceptor = newStreamEnd(w.t, conn, err)
	<-time.After(3 * testElection)
	return dialler, acceptor, legs
}

// carry checks that random bytes arrive intact and in time.
func (w *wired) carry(from, to *streamEnd, size int, within time.Duration) {
	w.t.Helper()
	sent, late := make([]byte, size), time.After(within)
	_, _ = rand.NewChaCha8([32]byte{byte(rand.Uint32())}).Read(sent)
	_, _ = from.Write(sent) // nothing arrives if it fails
	var got []byte
	for len(got) < size {
		select {
		case b := <-to.got:
			got = append(got, b...)
		case <-late:
			w.t.Errorf("%d of %d bytes arrived in %v", len(got), size, within)
			return
		}
	}
	if !bytes.Equal(got, sent) {
		w.t.Error("the stream is corrupted")
	}
}

// chat sends a message on each tick, for ten election timeouts.
func (w *wired) chat(from, to *streamEnd) {
	for i := 0; i < 100 && !w.t.Failed(); i++ {
		w.carry(from, to, 100, promise)
		<-time.After(testElection / 10)
	}
}

func (w *wired) bytes() (sum int64) {
	for _, c := range w.box.Conns() {
		sum += c.Bytes()
	}
	return sum
}

func virtually(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { bubble.Test(t, test) })
}
