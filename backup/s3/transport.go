package s3

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/hawser-kv/hawser/backup/pasted"
)

// maxSilence is how long a connection may transfer nothing.
const maxSilence = 30 * time.Second

// newTransport returns a transport whose connections close when lifetime ends.
func newTransport(lifetime context.Context, caFile setting) (http.RoundTripper, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if caFile.value != "" {
		pem, err := os.ReadFile(expandHome(caFile.value))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", caFile.name, err)
		}
		if config.RootCAs, err = x509.SystemCertPool(); err != nil {
			config.RootCAs = x509.NewCertPool()
		}
		if !config.RootCAs.AppendCertsFromPEM(trimLines(pem)) {
			return nil, fmt.Errorf("%s: %s has no PEM certificate", caFile.name, caFile.value)
		}
	}
	dialer := &net.Dialer{Timeout: 10 * time.Second}
	return &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: config, DisableCompression: true,
		MaxIdleConnsPerHost: readers, IdleConnTimeout: maxSilence / 2,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := dialer.DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return impatientConn{conn, context.AfterFunc(lifetime, func() { _ = conn.Close() })}, nil
		},
	}, nil
}

// trimLines undoes the indentation of PEM blocks that were copied out of YAML.
func trimLines(content []byte) (trimmed []byte) {
	for _, line := range lineEndPattern.Split(pasted.Decode(string(content)), -1) {
		trimmed = append(append(trimmed, pasted.Trim(line)...), '\n')
	}
	return trimmed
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
