package s3

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"net/url"
	"time"

	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

// maxSilence is how long a connection may transfer nothing.
const maxSilence = 30 * time.Second

// newCredentialsClient returns the client for the services that issue credentials. It keeps no connection.
// The SDK adds AWS_CA_BUNDLE to its CAs.
func newCredentialsClient() *awshttp.BuildableClient {
	return awshttp.NewBuildableClient().WithTimeout(maxSilence).WithTransportOptions(func(t *http.Transport) {
		t.TLSClientConfig.RootCAs, _ = x509.SystemCertPool() // Without them, only the bundle counts.
		t.DisableKeepAlives = true
		t.Proxy = func(r *http.Request) (*url.URL, error) {
			if r.URL.Scheme == "http" { // A proxy would see the credentials of the instance or the container.
				return nil, nil
			}
			return http.ProxyFromEnvironment(r)
		}
	})
}

// plainRequests removes what the SDK adds to requests and some servers cannot take: a parameter that
// names the operation, and a signed Accept-Encoding, which proxies change.
func plainRequests(stack *middleware.Stack) error {
	_, _ = stack.Finalize.Remove("DisableAcceptEncodingGzip") // The transport asks for no compression.
	return stack.Build.Add(middleware.BuildMiddlewareFunc("RemoveOperationID",
		func(ctx context.Context, in middleware.BuildInput, next middleware.BuildHandler) (middleware.BuildOutput, middleware.Metadata, error) {
			target := in.Request.(*smithyhttp.Request).URL
			query := target.Query()
			query.Del("x-id")
			target.RawQuery = query.Encode()
			return next.HandleBuild(ctx, in)
		}), middleware.After)
}

// newTransport returns the transport for S3. Its connections close when lifetime ends.
func newTransport(lifetime context.Context, trusted *x509.CertPool) http.RoundTripper {
	dialer := &net.Dialer{Timeout: 10 * time.Second}
	return &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: trusted}, DisableCompression: true,
		MaxIdleConnsPerHost: readers, IdleConnTimeout: maxSilence / 2,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := dialer.DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return impatientConn{conn, context.AfterFunc(lifetime, func() { _ = conn.Close() })}, nil
		},
	}
}

// impatientConn fails after maxSilence, however long a transfer takes.
type impatientConn struct {
	net.Conn
	// forget detaches the connection from the lifetime of its transport.
	forget func() bool
}

func (c impatientConn) Close() error {
	c.forget()
	return c.Conn.Close()
}

func (c impatientConn) Read(b []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(maxSilence)) // The read reports a closed connection.
	return c.Conn.Read(b)
}

func (c impatientConn) Write(b []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(maxSilence))
	return c.Conn.Write(b)
}
