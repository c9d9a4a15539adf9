package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"math"
	"net"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/srv"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/textfile"
)

// findEndpoints replaces the endpoints by those in DNS, if there are any, and drops blank ones.
func (c *connection) findEndpoints() error {
	if c.srvDomain != "" {
		found, err := srv.GetClient("etcd-client", c.srvDomain, c.srvName)
		if err != nil {
			return failf(exitNoAnswer, "--discovery-srv: %w", err)
		}
		usable := slices.DeleteFunc(found.Endpoints, func(e string) bool { return !c.plainDiscovery && strings.HasPrefix(e, "http://") })
		if len(usable) > 0 {
			c.endpoints = usable
		}
	}
	for i, endpoint := range c.endpoints {
		c.endpoints[i] = strings.TrimSpace(endpoint)
	}
	if c.endpoints = slices.DeleteFunc(c.endpoints, func(e string) bool { return e == "" }); len(c.endpoints) == 0 {
		return failf(exitUsage, "--endpoints: must not be empty")
	}
	return nil
}

// parseEndpoint takes an endpoint as etcdctl does. The address is host:port, or the path of a socket for unix and unixs.
func parseEndpoint(endpoint string) (scheme, address string, err error) {
	if scheme, rest, _ := strings.Cut(endpoint, ":"); (scheme == "unix" || scheme == "unixs") && rest != "" {
		return scheme, strings.TrimPrefix(rest, "//"), nil
	}
	if u, err := url.Parse(endpoint); err == nil && u.Host != "" && (u.Scheme == "http" || u.Scheme == "https") {
		return u.Scheme, u.Host, nil
	}
	if address = strings.TrimSuffix(endpoint, "/"); address == "" || strings.Contains(address, "/") {
		return "", "", failf(exitUsage, "--endpoints: %q is not of the form host:port, or a URL with http, https, unix or unixs", endpoint)
	}
	return "", address, nil
}

// usesTLS reports that the scheme says so, or that it is not http and a flag asks for TLS.
func (c *connection) usesTLS(scheme string) bool {
	asked := cmp.Or(c.cacert, c.cert, c.key) != "" || c.srvDomain != "" && !c.plainDiscovery || c.skipVerify || !c.plainTransport
	return scheme == "https" || scheme == "unixs" || asked && scheme != "http"
}

// dial returns a connection that logs in as who.
func (c *connection) dial(scheme, address string, who *login) (*grpc.ClientConn, error) {
	config := &tls.Config{InsecureSkipVerify: c.skipVerify}
	if !c.plainDiscovery {
		config.ServerName = c.srvDomain
	}
	protection := insecure.NewCredentials()
	if c.usesTLS(scheme) {
		if err := c.readTLSFiles(config); err != nil {
			return nil, err
		}
		protection = credentials.NewTLS(config)
	}
	opts := []grpc.DialOption{
		grpc.WithUnaryInterceptor(who.unary), grpc.WithStreamInterceptor(who.stream),
		grpc.WithTransportCredentials(protection), grpc.WithKeepaliveParams(c.pings),
		grpc.WithDefaultCallOptions(grpc.MaxCallSendMsgSize(cmp.Or(c.maxSend, math.MaxInt32)), grpc.MaxCallRecvMsgSize(cmp.Or(c.maxReceive, math.MaxInt32))),
	}
	if socket := address; strings.HasPrefix(scheme, "unix") {
		address = path.Base(socket) // As in etcdctl, the server's certificate must have this name.
		opts = append(opts, grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		}))
	}
	conn, err := grpc.NewClient("passthrough:///"+url.PathEscape(address), opts...)
	if err != nil {
		return nil, failf(exitUsage, "--endpoints: %w", err)
	}
	return conn, nil
}

// readTLSFiles adds the files of the flags to config. Each handshake reads the certificate again, because a command may outlast it.
func (c *connection) readTLSFiles(config *tls.Config) error {
	if c.cacert != "" && c.authorities == nil {
		authorities, err := textfile.Certificates(c.cacert)
		if err != nil {
			return failf(exitUsage, "--cacert: %w", err)
		}
		c.authorities = textfile.CertPool(authorities)
	}
	config.RootCAs = c.authorities
	if (c.cert == "") != (c.key == "") {
		return failf(exitUsage, "give --cert and --key together")
	} else if c.cert == "" {
		return nil
	}
	if c.pair == nil {
		var err error
		if c.pair, err = textfile.KeyPair(c.cert, c.key); err != nil {
			return failf(exitUsage, "--cert, --key: %w", err)
		}
	}
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		newest, _ := textfile.KeyPair(c.cert, c.key) // It fails for a pipe, and between the renewal of the two files.
		return cmp.Or(newest, c.pair), nil
	}
	return nil
}

var (
	// With TLS 1.3, a client learns of a refusal after its handshake, and its first write may fail before it reads the reason.
	refusedCertificate = regexp.MustCompile(`remote error: tls: .*certificate|^write .*(broken pipe|reset by peer)|failed to write.*(broken pipe|reset by peer)`)
	hungUp             = regexp.MustCompile(`server preface: EOF|broken pipe|reset by peer`)
)

// whyNoAnswer returns the text of the error of an endpoint's first call, with its likely cause.
func (c *connection) whyNoAnswer(err error, scheme, address string, connected bool) string {
	reason := status.Convert(err).Message()
	via, _ := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: address}}) // gRPC's errors name no proxy.
	switch {
	case via != nil && !strings.HasPrefix(scheme, "unix"):
		return reason + " (https_proxy leads through " + via.Host + "; list the server in no_proxy to bypass it)"
	case strings.Contains(reason, "looked like an HTTP/1.1 header"):
		return "it answers HTTP, but not gRPC (check the port; a node that waits to join a cluster says why at /readyz)"
	case status.Code(err) == codes.DeadlineExceeded && !connected:
		return reason + " (a node that starts without a quorum does not answer; read its log, and start the other nodes)"
	case c.usesTLS(scheme) && refusedCertificate.MatchString(reason):
		return reason + " (the server probably refuses the client's certificate, as missing, expired, revoked or of another CA; check --cert, and read the server's log)"
	case !c.usesTLS(scheme) && hungUp.MatchString(reason):
		return reason + " (if the server has TLS, use https:// and --cacert)"
	}
	return reason
}
