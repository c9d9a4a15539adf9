package peernet

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/expbackoff"
)

// errHandshaking ends a repeated attempt that has reached the same address again.
var errHandshaking = errors.New("a TLS handshake with this address is in progress")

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
// While attempts hang, they are repeated: a name may resolve to a new address by then. But a TLS
// handshake with the same address is not, since the peer may only be short of CPU. The exception is
// one repeat when the peer proves responsive: the first handshake may have reached its predecessor.
func (n *Network) dialAny(ctx context.Context, endpoints []endpoint, patience *expbackoff.Patience) (net.Conn, endpoint, error) {
	attempts, err := n.attempts(endpoints)
	if err != nil {
		return nil, endpoint{}, err
	}
	handshaking := make([]sync.Map, len(attempts)) // sets of remote addresses
	var repeated atomic.Bool
	try := func(ctx context.Context, i int) (net.Conn, error) {
		conn, err := n.dialOne(ctx, attempts[i])
		if err != nil || !attempts[i].secure {
			return conn, err
		}
		remote := fmt.Sprint(conn.RemoteAddr())
		if _, busy := handshaking[i].LoadOrStore(remote, nil); busy {
			if n.knock(ctx, conn) && !repeated.Swap(true) {
				handshaking[i].Delete(remote)
			}
			return nil, errHandshaking
		}
		patience.Handshakes.Add(1)
		conn, err = n.secure(ctx, conn, attempts[i].endpoint)
		if ctx.Err() == nil {
			handshaking[i].Delete(remote)
		}
		return conn, err
	}
	conn, winner, failures := race(ctx, len(attempts), n.tick, n.cfg.ElectionTimeout/2, try)
	if conn != nil {
		return conn, attempts[winner].endpoint, nil
	}
	for i, err := range failures {
		if err != nil {
			failures[i] = fmt.Errorf("%s: %w", attempts[i].url, err)
		}
	}
	return nil, endpoint{}, errors.Join(failures...)
}

// race returns the first connection that one of so many ways gives, and that way; or the last failure of each.
// A way is tried when the previous one has failed or has had a head start. After that, they are tried again in
// turn, repeatAfter apart, for as long as an attempt hangs.
func race(ctx context.Context, ways int, headStart, repeatAfter time.Duration, try func(ctx context.Context, way int) (net.Conn, error)) (_ net.Conn, way int, failures []error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		conn net.Conn
		way  int
		err  error
	}
	results, returned := make(chan result), make(chan struct{})
	defer close(returned)
	// No timer is set to zero: several that expire at once crash Go 1.26's race detector under synctest.
	next := time.NewTimer(repeatAfter)
	defer next.Stop()
	started, pending := 0, 0
	startNext := func() {
		way := started % ways
		go func() {
			conn, err := try(ctx, way)
			select {
			case results <- result{conn, way, err}:
			case <-returned:
				if err == nil {
					_ = conn.Close() // another attempt won
				}
			}
		}()
		started++
		pending++
		if started < ways {
			next.Reset(headStart)
		} else {
			next.Reset(repeatAfter)
		}
	}
	failures = make([]error, ways)
	if ways > 0 {
		startNext()
	}
	for pending > 0 {
		select {
		case <-next.C:
			startNext()
		case r := <-results:
			if r.err == nil {
				return r.conn, r.way, nil
			}
			pending--
			if !errors.Is(r.err, errHandshaking) {
				failures[r.way] = r.err
			}
			if started < ways {
				startNext()
			}
		}
	}
	return nil, 0, failures
}

// knock closes a connection that has carried nothing, and reports whether the peer soon closes its end.
// Unlike accepting it, which the kernel does, that takes a process that runs.
func (n *Network) knock(ctx context.Context, conn net.Conn) bool {
	defer conn.Close()
	defer closeWith(ctx, conn)()
	half, ok := conn.(interface{ CloseWrite() error })
	if !ok || half.CloseWrite() != nil || conn.SetReadDeadline(time.Now().Add(n.cfg.ElectionTimeout/2)) != nil {
		return false
	}
	_, err := io.Copy(io.Discard, conn)
	return err == nil
}

// dialOne resolves the endpoint's host name anew and connects, without TLS.
func (n *Network) dialOne(ctx context.Context, a attempt) (net.Conn, error) {
	if a.proxy != nil {
		return n.dialProxy(ctx, a.proxy, a.address)
	}
	return n.cfg.Dial(ctx, a.network, a.address)
}

// secure runs the client's side of the TLS handshake with e. It closes conn on failure.
func (n *Network) secure(ctx context.Context, conn net.Conn, e endpoint) (net.Conn, error) {
	host, _, _ := net.SplitHostPort(e.address) // checked by parseEndpoint
	secured := n.cfg.TLS.Client(conn, host)
	if err := secured.HandshakeContext(ctx); err != nil {
		_ = secured.NetConn().Close() // the handshake's error says more
		return nil, err
	}
	return secured, nil
}

// during runs an exchange on conn, and closes conn if the exchange fails or ctx ends first.
func during(ctx context.Context, conn net.Conn, exchange func() error) error {
	stop := closeWith(ctx, conn)
	err := exchange()
	if !stop() {
		return context.Cause(ctx)
	}
	if err != nil {
		_ = conn.Close() // the exchange's error says more
	}
	return err
}
