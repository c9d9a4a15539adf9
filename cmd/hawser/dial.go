package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"math"
	"net"
	"net/url"
	"path"
	"slices"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/srv"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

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

// dial returns a connection that logs in as who. It has TLS if the scheme says so, or if that is
// not http and a flag asks for it.
func (c *connection) dial(scheme, address string, who *login) (*grpc.ClientConn, error) {
	config := &tls.Config{InsecureSkipVerify: c.skipVerify}
	if !c.plainDiscovery {
		config.ServerName = c.srvDomain
	}
	protection := insecure.NewCredentials()
	asked := cmp.Or(c.cacert, c.cert, c.key, config.ServerName) != "" || c.skipVerify || !c.plainTransport
	if scheme == "https" || scheme == "unixs" || asked && scheme != "http" {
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
	if c.cacert != "" {
		authorities, err := textfile.Certificates(c.cacert)
		if err != nil {
			return failf(exitUsage, "--cacert: %w", err)
		}
		config.RootCAs = textfile.CertPool(authorities)
	}
	if (c.cert == "") != (c.key == "") {
		return failf(exitUsage, "give --cert and --key together")
	} else if c.cert == "" {
		return nil
	}
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return textfile.KeyPair(c.cert, c.key) }
	if _, err := config.GetClientCertificate(nil); err != nil {
		return failf(exitUsage, "--cert, --key: %w", err)
	}
	return nil
}
