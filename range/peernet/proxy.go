package peernet

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"

	"golang.org/x/net/proxy"
)

// proxyFor returns the proxy for an endpoint, or nil. The endpoint's scheme selects it.
func (n *Network) proxyFor(e endpoint) (*url.URL, error) {
	if e.network != "tcp" {
		return nil, nil
	}
	target := &url.URL{Scheme: "http", Host: e.address}
	if e.secure {
		target.Scheme = "https"
	}
	return n.cfg.Proxy(&http.Request{URL: target})
}

// dialProxy opens a byte stream to address through an HTTP, HTTPS or SOCKS5 proxy.
func (n *Network) dialProxy(ctx context.Context, via *url.URL, address string) (conn net.Conn, err error) {
	switch via.Scheme {
	case "http", "https":
		conn, err = n.dialConnect(ctx, via, address)
	case "socks5", "socks5h":
		var socks proxy.Dialer
		if socks, err = proxy.FromURL(via, dialFunc(n.cfg.Dial)); err == nil {
			conn, err = socks.(proxy.ContextDialer).DialContext(ctx, "tcp", address)
		}
	default:
		err = fmt.Errorf("scheme %q is not supported: use http, https or socks5", via.Scheme)
	}
	if err != nil {
		return nil, fmt.Errorf("proxy %s (list the peer in NO_PROXY to bypass it): %w", via.Host, err)
	}
	return conn, nil
}

// maxConnectResponse bounds the header of a proxy's response.
const maxConnectResponse = 64 << 10

func (n *Network) dialConnect(ctx context.Context, via *url.URL, address string) (net.Conn, error) {
	defaultPort := "80"
	if via.Scheme == "https" {
		defaultPort = "443"
	}
	conn, err := n.cfg.Dial(ctx, "tcp", net.JoinHostPort(via.Hostname(), cmp.Or(via.Port(), defaultPort)))
	if err != nil {
		return nil, err
	}
	if via.Scheme == "https" {
		conn = tls.Client(conn, &tls.Config{ServerName: via.Hostname()})
	}
	request := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: address}, Host: address, Header: http.Header{}}
	if via.User != nil {
		password, _ := via.User.Password()
		request.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(via.User.Username()+":"+password)))
	}
	reader := bufio.NewReader(io.LimitReader(conn, maxConnectResponse))
	err = during(ctx, conn, func() error {
		if err := request.Write(conn); err != nil {
			return err
		}
		response, err := http.ReadResponse(reader, request)
		if err == nil && response.StatusCode != http.StatusOK {
			err = fmt.Errorf("CONNECT was answered with %q", response.Status)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	early, _ := reader.Peek(reader.Buffered()) // cannot fail
	return &prefixedConn{Conn: conn, prefix: early}, nil
}

// dialFunc adapts Config.Dial to package proxy.
type dialFunc func(ctx context.Context, network, address string) (net.Conn, error)

func (d dialFunc) Dial(network, address string) (net.Conn, error) {
	return d(context.Background(), network, address)
}

func (d dialFunc) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	return d(ctx, network, address)
}

// prefixedConn is a connection whose first bytes have already been read from the socket.
type prefixedConn struct {
	net.Conn
	prefix []byte
}

func (c *prefixedConn) Read(b []byte) (int, error) {
	if len(c.prefix) == 0 {
		return c.Conn.Read(b)
	}
	n := copy(b, c.prefix)
	c.prefix = c.prefix[n:]
	return n, nil
}
