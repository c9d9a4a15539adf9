package peernet

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"time"
)

// attempt is one way to reach a peer directly: an endpoint, with or without a proxy.
type attempt struct {
	endpoint
	proxy *url.URL
}

// attempts lists the ways to reach the endpoints, in order of preference.
func (n *Network) attempts(endpoints []endpoint) ([]attempt, error) {
	var all []attempt
	for _, e := range endpoints {
		proxy, err := n.proxyFor(e)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", e.url, err)
		}
		all = append(all, attempt{e, proxy})
		// etcd sends plain HTTP requests through HTTP_PROXY, but a byte stream needs CONNECT,
		// which many proxies allow only for port 443.
		if proxy != nil && !e.secure {
			all = append(all, attempt{e, nil})
		}
	}
	return all, nil
}

// dialAny connects to the first endpoint that answers. An attempt starts when the previous one
// has failed or has had a head start, so an address that drops packets delays the others little.
func (n *Network) dialAny(ctx context.Context, endpoints []endpoint) (net.Conn, endpoint, error) {
	attempts, err := n.attempts(endpoints)
	if err != nil {
		return nil, endpoint{}, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		conn     net.Conn
		endpoint endpoint
		err      error
	}
	results, returned := make(chan result), make(chan struct{})
	defer close(returned)
	var failures []error
	for started := 0; len(failures) < len(attempts); {
		var headStart <-chan time.Time
		if started < len(attempts) {
			a := attempts[started]
			started++
			headStart = time.After(n.headStart())
			go func() {
				conn, err := n.dialOne(ctx, a)
				select {
				case results <- result{conn, a.endpoint, err}:
				case <-returned:
					if err == nil {
						_ = conn.Close() // another attempt won
					}
				}
			}()
		}
		select {
		case <-headStart:
		case r := <-results:
			if r.err == nil {
				return r.conn, r.endpoint, nil
			}
			failures = append(failures, fmt.Errorf("%s: %w", r.endpoint.url, r.err))
		}
	}
	return nil, endpoint{}, errors.Join(failures...)
}

// headStart is how long an attempt runs alone.
func (n *Network) headStart() time.Duration { return n.cfg.ElectionTimeout / 5 }

// dialOne resolves the endpoint's host name anew, connects, and completes the TLS handshake.
func (n *Network) dialOne(ctx context.Context, a attempt) (conn net.Conn, err error) {
	if a.proxy != nil {
		conn, err = n.dialProxy(ctx, a.proxy, a.address)
	} else {
		conn, err = n.cfg.Dial(ctx, a.network, a.address)
	}
	if err != nil || !a.secure {
		return conn, err
	}
	return n.secure(ctx, conn, a.endpoint)
}

// secure runs the client's side of the TLS handshake with e. It closes conn on failure.
func (n *Network) secure(ctx context.Context, conn net.Conn, e endpoint) (net.Conn, error) {
	config, err := n.clientTLS()
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	config = config.Clone()
	config.NextProtos = []string{"h2"}
	if config.ServerName == "" {
		config.ServerName, _, _ = net.SplitHostPort(e.address) // checked by parseEndpoint
	}
	secured := tls.Client(conn, config)
	if err := secured.HandshakeContext(ctx); err != nil {
		_ = conn.Close() // the handshake's error says more
		return nil, err
	}
	return secured, nil
}

// startingAt returns the endpoints rotated so that the one at index i comes first.
func startingAt(endpoints []endpoint, i int) []endpoint {
	return slices.Concat(endpoints[i:], endpoints[:i])
}

// during runs an exchange on conn, and closes conn if the exchange fails or ctx ends first.
func during(ctx context.Context, conn net.Conn, exchange func() error) error {
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	err := exchange()
	if !stop() {
		return context.Cause(ctx)
	}
	if err != nil {
		_ = conn.Close() // the exchange's error says more
	}
	return err
}
