package peernet

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/range/peernet/route"
	"github.com/hawser-kv/hawser/tests/support/certificates"
)

const testElection = 200 * time.Millisecond

// cluster is a set of nodes on loopback that echo every stream. Links can be cut.
type cluster struct {
	t     *testing.T
	nodes map[uint64]*testNode
	urls  map[uint64][]string

	mu    sync.Mutex
	cuts  map[[2]uint64]bool
	conns map[[2]uint64][]*lossyConn
}

type testNode struct {
	*Network
	listener net.Listener
	logs     *observer.ObservedLogs
}

func noProxy(*http.Request) (*url.URL, error) { return nil, nil }

func listen(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func echo(l net.Listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		go func() {
			defer conn.Close()
			_, _ = io.Copy(conn, conn)
		}()
	}
}

func newNetwork(t *testing.T, cfg Config) *Network {
	cfg.ClusterID, cfg.ElectionTimeout = 0xc1, testElection
	n := newComplete(cfg)
	t.Cleanup(n.Stop)
	return n
}

// newCluster starts nodes 1 to 3, which do not know each other before join.
func newCluster(t *testing.T, secure bool, change func(*Config)) *cluster {
	c := &cluster{t: t, nodes: map[uint64]*testNode{}, urls: map[uint64][]string{}, cuts: map[[2]uint64]bool{}, conns: map[[2]uint64][]*lossyConn{}}
	ca := certificates.NewAuthority(t)
	for id := uint64(1); id <= 3; id++ {
		core, logs := observer.New(zap.InfoLevel)
		cfg := Config{NodeID: id, Logger: zap.New(core), Dial: func(ctx context.Context, _, address string) (net.Conn, error) {
			return c.dial(ctx, id, address)
		}}
		l, scheme := listen(t), "http://"
		if secure {
			pair := ca.Issue(t, fmt.Sprint("node", id), nil)
			client := ca.Client(t, pair)
			own, err := tls.LoadX509KeyPair(pair.Cert, pair.Key)
			if err != nil {
				t.Fatal(err)
			}
			server := &tls.Config{Certificates: []tls.Certificate{own}, ClientCAs: client.RootCAs, ClientAuth: tls.RequireAndVerifyClientCert}
			cfg.TLS = certificates.Fixed{AsClient: client, AsServer: server}
			l, scheme = tls.NewListener(l, server), "https://"
		}
		if change != nil {
			change(&cfg)
		}
		n := &testNode{Network: newNetwork(t, cfg), logs: logs}
		n.listener = n.Listen(l)
		t.Cleanup(func() { _ = n.listener.Close() })
		go echo(n.listener)
		c.nodes[id], c.urls[id] = n, []string{scheme + l.Addr().String()}
	}
	return c
}

func (c *cluster) join() *cluster {
	for id := range c.nodes {
		c.setPeers(id, 1, 2, 3)
	}
	return c
}

func (c *cluster) setPeers(node uint64, peers ...uint64) {
	urls := map[uint64][]string{}
	for _, id := range peers {
		urls[id] = c.urls[id]
	}
	delete(urls, node)
	setPeers(c.t, c.nodes[node].Network, urls)
}

func setPeers(t *testing.T, n *Network, urls map[uint64][]string) {
	t.Helper()
	if err := n.SetPeers(urls); err != nil {
		t.Fatal(err)
	}
}

func (c *cluster) dial(ctx context.Context, from uint64, address string) (net.Conn, error) {
	var link [2]uint64
	for id, n := range c.nodes {
		if n.listener.Addr().String() == address {
			link = [2]uint64{min(from, id), max(from, id)}
		}
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	lossy := &lossyConn{Conn: conn}
	lossy.dead.Store(c.cuts[link])
	c.conns[link] = append(c.conns[link], lossy)
	return lossy, nil
}

// cut silences the connections between a and b (a < b) for good, and new ones until heal.
func (c *cluster) cut(a, b uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cuts[[2]uint64{a, b}] = true
	for _, conn := range c.conns[[2]uint64{a, b}] {
		conn.dead.Store(true)
	}
}

func (c *cluster) heal() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.cuts)
}

func (c *cluster) awaitRoute(from, to uint64, want route.Route) {
	c.t.Helper()
	until(c.t, fmt.Sprintf("route %+v from %d to %d", want, from, to), func() bool { return c.nodes[from].Routes()[to] == want })
}

// lossyConn loses all bytes once it is dead, and does not tell the other end that it was closed.
type lossyConn struct {
	net.Conn
	dead, closed atomic.Bool
}

func (c *lossyConn) Write(b []byte) (int, error) {
	if c.dead.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func (c *lossyConn) Read(b []byte) (int, error) {
	for poll := time.Tick(time.Millisecond); !c.closed.Load(); {
		n, err := c.Conn.Read(b)
		if !c.dead.Load() || errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
		if err != nil {
			<-poll // the other end's close is lost, too
		}
	}
	return 0, net.ErrClosed
}

func (c *lossyConn) Close() error {
	c.closed.Store(true)
	if c.dead.Load() {
		return c.SetDeadline(time.Unix(1, 0))
	}
	return c.Conn.Close()
}

func until(t *testing.T, what string, done func() bool) {
	t.Helper()
	ticker, deadline := time.NewTicker(2*time.Millisecond), time.After(time.Minute)
	defer ticker.Stop()
	for !done() {
		select {
		case <-ticker.C:
		case <-deadline:
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func dial(t *testing.T, n *Network, node uint64) net.Conn {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	conn, err := n.Dial(ctx, node)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(2 * time.Minute)); err != nil {
		t.Fatal(err)
	}
	return conn
}

// roundTrip checks that conn echoes.
func roundTrip(conn net.Conn) error {
	const text = "a line of some length"
	if _, err := io.WriteString(conn, text); err != nil {
		return err
	}
	var got [len(text)]byte
	if _, err := io.ReadFull(conn, got[:]); err != nil || string(got[:]) == text {
		return err
	}
	return fmt.Errorf("the echo is %q", got)
}

func mustEcho(t *testing.T, conn net.Conn) {
	t.Helper()
	if err := roundTrip(conn); err != nil {
		t.Fatal(err)
	}
}

// complete gives a configuration what the test does not care about.
func complete(c Config) Config {
	c.ElectionTimeout, c.Logger = cmp.Or(c.ElectionTimeout, time.Second), cmp.Or(c.Logger, zap.NewNop())
	c.Slack, c.Meter = func() time.Duration { return 0 }, new(monitor.Monitor)
	c.Misdirected, c.ProbedBy = func(net.Addr, WrongNodeError) {}, func(uint64, uint64) {}
	if c.TLS == nil {
		c.TLS = certificates.Fixed{AsClient: &tls.Config{}}
	}
	if c.Dial == nil {
		c.Dial = DNS.Dial
	}
	if c.Proxy == nil {
		c.Proxy = func(*http.Request) (*url.URL, error) { return nil, nil }
	}
	return c
}

func newComplete(c Config) *Network { return New(complete(c)) }
