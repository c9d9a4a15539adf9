package testcluster

import (
	"context"
	"net"
	"net/url"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/tests/support/ports"
)

// Proxy is a standalone proxy in the test's process.
type Proxy struct {
	*node.Proxy
	tb testing.TB
}

// StartProxy starts a proxy that joins at the peer URLs. It is closed with the test.
func StartProxy(tb testing.TB, opt Options, peerURLs ...string) *Proxy {
	tb.Helper()
	p, err := TryProxy(tb, opt, peerURLs...)
	if err != nil {
		tb.Fatalf("start the proxy: %v", err)
	}
	return p
}

// TryProxy is StartProxy for a start that may fail.
func TryProxy(tb testing.TB, opt Options, peerURLs ...string) (*Proxy, error) {
	seeds := make([]url.URL, len(peerURLs))
	for i, text := range peerURLs {
		u, err := url.Parse(text)
		if err != nil {
			return nil, err
		}
		seeds[i] = *u
	}
	cfg := opt.config("", ports.Loopback(tb))
	if cfg.ElectionTimeout == 0 {
		cfg.ElectionTimeout = patience
	}
	ctx, cancel := context.WithTimeout(tb.Context(), waitLimit)
	defer cancel()
	started, err := node.StartProxy(ctx, cfg, seeds)
	if err != nil {
		return nil, err
	}
	tb.Cleanup(func() { _ = started.Close(context.Background()) }) // a test that cares closes it itself
	return &Proxy{started, tb}, nil
}

// Client returns a client of the proxy.
func (p *Proxy) Client() *clientv3.Client {
	p.tb.Helper()
	return client(p.tb, func(ctx context.Context) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, "tcp", p.ClientAddr())
	})
}
