// Package grpcsource reaches the source of a follower over gRPC: etcd 3.4 to 3.7, or Hawser. It has the TLS settings,
// the login, the streams, the fence, and the survey for a check. It never puts a credential in an error, or retries a
// write that may have been applied.
package grpcsource

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/wire"
)

const (
	// largeBuffer allows 160 MiB/s at a round trip of 50 ms.
	largeBuffer = 8 << 20
	// smallBuffer replaces it for a tenant's source.
	smallBuffer  = 1 << 20
	maxEndpoints = 64
	// These bound an attempt to connect. With clusterCheck that has two TLS handshakes, and a server allows 10 s for each.
	plainConnectTimeout  = 5 * time.Second
	secureConnectTimeout = 20 * time.Second
	// clientLabel sets a follower's calls apart from those of clients, in the source's metrics.
	clientLabel = "hawser-follower"
)

// endpoint is one address of a source.
type endpoint struct {
	settings *adminpb.FollowSource
	// name is as the operator gave it, and address its host and port.
	name, address string
	// tls is nil for plain connections. presented is set once the source has asked for the client certificate.
	tls       *tls.Config
	presented *atomic.Bool
}

// bufferBytes is what the source may send unread on one stream, and what the stream's queue holds besides.
func (e endpoint) bufferBytes() int {
	if e.settings.SmallBuffers {
		return smallBuffer
	}
	return largeBuffer
}

// dial returns a connection that connects on first use and does not log in. It presents the client certificate, so
// a request without a token may run as that user. With checked, it does not lead to another cluster than the settings name.
func (e endpoint) dial(checked bool, opts ...grpc.DialOption) (*grpc.ClientConn, error) {
	transport, connectTimeout := insecure.NewCredentials(), plainConnectTimeout
	if e.tls != nil {
		transport, connectTimeout = credentials.NewTLS(e.tls), secureConnectTimeout
	}
	if checked && e.settings.ClusterId != 0 {
		transport = clusterCheck{transport, e}
		opts = append(slices.Clip(opts), grpc.WithChainUnaryInterceptor(fromSource(e.settings)))
	}
	unread := int32(e.bufferBytes())
	fixed := manual.NewBuilderWithScheme("source")
	fixed.InitialState(resolver.State{Addresses: []resolver.Address{{Addr: e.address, ServerName: e.address}}})
	return grpc.NewClient("source:///"+e.address, append([]grpc.DialOption{
		grpc.WithResolvers(fixed), grpc.WithTransportCredentials(transport),
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second},
			MinConnectTimeout: connectTimeout,
		}),
		// etcd closes a connection that pings more often than every 5 s, or without a stream.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second}),
		grpc.WithInitialWindowSize(unread), grpc.WithInitialConnWindowSize(4 * unread),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)), grpc.WithPerRPCCredentials(header{rpctypes.MetadataClientAPIVersionKey, clientLabel}),
	}, opts...)...)
}

// proxyNote returns words for the error of a connection that is not established, if it leads through a proxy. gRPC's errors name none.
func (m *member) proxyNote() string {
	via, _ := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: m.address}})
	if via == nil || m.conn.GetState() == connectivity.Ready {
		return ""
	}
	return fmt.Sprintf(" (https_proxy leads through %s; list the server in no_proxy to bypass it)", via.Host)
}

// answeringCluster returns the ID in the headers of the source's responses.
func answeringCluster(s *adminpb.FollowSource) uint64 { return cmp.Or(s.HostClusterId, s.ClusterId) }

// header is metadata for every call of a connection.
type header struct{ key, value string }

func (h header) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{h.key: h.value}, nil
}

func (header) RequireTransportSecurity() bool { return false }

// dialAsFollower is dial for calls under the follower's own user. It logs in when it has to.
func (e endpoint) dialAsFollower(checked bool, opts ...grpc.DialOption) (*grpc.ClientConn, error) {
	l := &login{name: e.settings.Login, password: e.settings.Password}
	return e.dial(checked, append([]grpc.DialOption{grpc.WithChainUnaryInterceptor(l.unary), grpc.WithChainStreamInterceptor(l.stream)}, opts...)...)
}

// clusterCheck asks an endpoint for its cluster before each connection to it is used. The answer to a
// forwarded write would tell too late.
type clusterCheck struct {
	credentials.TransportCredentials
	endpoint
}

func (c clusterCheck) Clone() credentials.TransportCredentials {
	c.TransportCredentials = c.TransportCredentials.Clone()
	return c
}

// ClientHandshake asks on a connection of its own.
func (c clusterCheck) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	c.name = c.address
	m, err := c.open()
	if err != nil {
		return nil, nil, err
	}
	defer m.conn.Close()
	header, err := m.current(asFollower(ctx))
	if err == nil && header.GetClusterId() != answeringCluster(c.settings) {
		err = wrongCluster(header.GetClusterId(), answeringCluster(c.settings))
	}
	if err != nil {
		return nil, nil, m.explain(err)
	}
	return c.TransportCredentials.ClientHandshake(ctx, authority, raw)
}

// fromSource binds calls to the source's tenant, if it is one, and rejects the responses of another cluster. A load
// balancer can lead to one although clusterCheck has passed.
func fromSource(s *adminpb.FollowSource) grpc.UnaryClientInterceptor {
	return func(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if s.HostClusterId != 0 {
			ctx = ofTenant(ctx, method, s.ClusterId)
		}
		if err := invoke(ctx, method, req, resp, conn, opts...); err != nil {
			return err
		}
		if h, id := wire.HeaderOf(resp), answeringCluster(s); h != nil && h.ClusterId != id {
			return status.Errorf(codes.FailedPrecondition, "hawser: an endpoint of the source has led to cluster %x instead of %x", h.ClusterId, id)
		}
		return nil
	}
}

// endpointsOf checks the settings. It does not quote a bad endpoint, which may hold a password.
func endpointsOf(s *adminpb.FollowSource) (all []endpoint, _ error) {
	if n := len(s.GetEndpoints()); n == 0 || n > maxEndpoints {
		return nil, fmt.Errorf("the source needs 1 to %d endpoints", maxEndpoints)
	}
	hasTLS := len(s.CaPem)+len(s.CertPem)+len(s.KeyPem) > 0 || s.InsecureSkipVerify
	for i, name := range s.Endpoints {
		text := name
		if !strings.Contains(text, "://") {
			text = "//" + text
		}
		u, err := url.Parse(strings.TrimSuffix(text, "/"))
		if err != nil || !isHostAndPort(u) {
			return nil, fmt.Errorf("endpoint %d of the source is not http://HOST:PORT, https://HOST:PORT or HOST:PORT", i+1)
		}
		e := endpoint{settings: s, name: name, address: net.JoinHostPort(u.Hostname(), u.Port()), presented: new(atomic.Bool)}
		if u.Scheme == "https" || u.Scheme == "" && hasTLS {
			if e.tls, err = tlsConfig(s, e.presented); err != nil {
				return nil, err
			}
		}
		if all = append(all, e); (e.tls == nil) != (all[0].tls == nil) {
			return nil, errors.New("the endpoints of the source must all use TLS, or none of them")
		}
	}
	switch {
	case hasTLS && all[0].tls == nil:
		return nil, errors.New("the source has TLS settings, but its endpoints begin with http://")
	case s.Login == "" && s.Password != "":
		return nil, errors.New("the source has a password but no user")
	}
	return all, nil
}

func isHostAndPort(u *url.URL) bool {
	port, err := strconv.ParseUint(u.Port(), 10, 16)
	return err == nil && port != 0 && u.Hostname() != "" && u.User == nil && u.Path+u.RawQuery+u.Fragment == "" &&
		(u.Scheme == "" || u.Scheme == "http" || u.Scheme == "https")
}

// tlsConfig returns a configuration that sets presented when it sends the client certificate.
func tlsConfig(s *adminpb.FollowSource, presented *atomic.Bool) (*tls.Config, error) {
	cfg := &tls.Config{MinVersion: tls.VersionTLS12, InsecureSkipVerify: s.InsecureSkipVerify}
	if len(s.CaPem) > 0 {
		cfg.RootCAs = x509.NewCertPool()
		if !cfg.RootCAs.AppendCertsFromPEM(s.CaPem) {
			return nil, errors.New("the source's CA file holds no PEM certificate")
		}
	}
	if len(s.CertPem)+len(s.KeyPem) > 0 {
		pair, err := tls.X509KeyPair(s.CertPem, s.KeyPem)
		if err != nil {
			return nil, fmt.Errorf("the client certificate and key for the source: %w", err)
		}
		cfg.GetClientCertificate = func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			if request.SupportsCertificate(&pair) != nil {
				return new(tls.Certificate), nil // none
			}
			presented.Store(true)
			return &pair, nil
		}
	}
	return cfg, nil
}
