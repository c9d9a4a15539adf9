package integration

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// peerName stands in for a member's DNS name. A new connection goes to the socket that the name
// points to at that moment, and stays there.
type peerName struct {
	own    string
	target atomic.Pointer[string]
	// misled counts the connections that another process than the member has accepted.
	misled atomic.Int64
}

func socketOf(peerURL string) string { return strings.TrimPrefix(peerURL, "unix://") }

func listenAt(t *testing.T, socket string) net.Listener {
	t.Helper()
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func (n *peerName) serve(l net.Listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		go n.forward(conn, *n.target.Load())
	}
}

func (n *peerName) forward(conn net.Conn, target string) {
	defer conn.Close()
	onward, err := net.Dial("unix", target)
	if err != nil {
		return
	}
	if target != n.own {
		n.misled.Add(1)
	}
	go func() {
		defer onward.Close()
		_, _ = io.Copy(onward, conn)
	}()
	_, _ = io.Copy(conn, onward)
}

// startNamedCluster starts a cluster whose peer URLs are peerNames.
func startNamedCluster(t *testing.T, nodes int) (*testcluster.Cluster, []*peerName) {
	c := testcluster.NewCluster(t, nodes, testcluster.Options{Configure: func(c *config.Config) { c.ElectionTimeout = time.Second }})
	names := make([]*peerName, nodes)
	for i, n := range c.Nodes {
		name := &peerName{own: socketOf(c.PeerURL(i)) + "own"}
		name.target.Store(&name.own)
		go name.serve(listenAt(t, socketOf(c.PeerURL(i))))
		n.Reconfigure(func(c *config.Config) { c.ListenPeerURLs = []url.URL{{Scheme: "unix", Path: name.own}} })
		names[i] = name
	}
	c.Each(func(n *testcluster.Node) { n.Restart() })
	return c, names
}

// All members restart while their names lead elsewhere. They and a proxy serve again once the
// names are right, although the wrong processes never close a connection.
func TestClusterRecoversFromReusedAddresses(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	t.Parallel()
	c, names := startNamedCluster(t, 3)
	p := testcluster.StartProxy(t, testcluster.Options{Configure: func(c *config.Config) { c.ElectionTimeout = time.Second }}, c.PeerURL(0))
	proxy := p.Client()
	foreign := testcluster.StartCluster(t, 2, testcluster.Options{})
	stranger, server := socketOf(c.PeerURL(9)), grpc.NewServer()
	go server.Serve(listenAt(t, stranger)) //nolint:errcheck // until it is stopped
	defer server.Stop()

	for _, tc := range []struct {
		name   string
		target func(i int) string
	}{
		{"another member", func(i int) string { return names[(i+1)%len(names)].own }},
		{"another cluster", func(int) string { return socketOf(foreign.PeerURL(0)) }},
		{"another gRPC server", func(int) string { return stranger }},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for i, name := range names {
			target := tc.target(i)
			name.misled.Store(0)
			name.target.Store(&target)
		}
		c.Each(func(n *testcluster.Node) { n.Kill() })
		var starting sync.WaitGroup
		for _, n := range c.Nodes {
			starting.Go(func() {
				if err := n.TryRestartUntil(ctx); err != nil {
					t.Errorf("after %s had the addresses: %v", tc.name, err)
				}
			})
		}
		for _, name := range names {
			testcluster.Wait(t, func() string { return "connections to " + tc.name }, func() bool { return name.misled.Load() >= 10 })
		}
		for _, name := range names {
			name.target.Store(&name.own)
		}
		if starting.Wait(); t.Failed() {
			return
		}
		var err error
		testcluster.Wait(t, func() string { return fmt.Sprintf("a put through the proxy after %s: %v", tc.name, err) }, func() bool {
			_, err = proxy.Put(ctx, "k", tc.name)
			return err == nil
		})
	}
	if len(p.Err()) > 0 {
		t.Errorf("the proxy gave its cluster up: %v", <-p.Err())
	}
}
