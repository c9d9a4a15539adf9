package node

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/logging"
)

// clientTLS returns what protects the addresses for clients, nil if none is to be. A file
// that cannot be used is an error now, and not when the first client comes. Certificate
// and key are read again for each connection, so they can be replaced at any time.
func (n *process) clientTLS() (*tls.Config, error) {
	urls := slices.Concat(n.cfg.ListenClientURLs, n.cfg.ListenClientHTTPURLs, n.cfg.ListenMetricsURLs)
	if !slices.ContainsFunc(urls, config.IsSecure) {
		return nil, nil
	}
	info, err := n.certificates("client", n.cfg.ClientTLS, n.cfg.ClientAutoTLS, urls)
	if err != nil {
		return nil, err
	}
	n.secured.add("client", "", info)
	t, err := info.ServerConfig()
	if err != nil {
		return nil, fmt.Errorf("TLS for clients: %w", err)
	}
	info.ConfigureCRLVerification(t)
	// A reverse proxy offers both, and needs h2 for gRPC.
	t.NextProtos = []string{"h2", "http/1.1"}
	return t, nil
}

// loadPeerTLS sets what protects a member's connections to the others.
func (n *process) loadPeerTLS() (err error) {
	if warning := peerTrustWarning(&n.cfg.Config); warning != "" {
		n.log.Warn(warning)
	}
	if n.peerTLS, err = n.certificates("peer", n.cfg.PeerTLS, n.cfg.PeerAutoTLS, n.cfg.ListenPeerURLs); err == nil {
		n.secured.add("peer", "peer-", n.peerTLS)
	}
	return err
}

// certificates completes and checks what protects a port, "client" or "peer".
func (n *process) certificates(port string, info transport.TLSInfo, auto bool, listening []url.URL) (transport.TLSInfo, error) {
	info.Logger = n.log
	prefix := "" // of the port's flags
	if port == "peer" {
		prefix = "peer-"
	}
	if auto && info.Empty() {
		var hosts []string
		for _, u := range listening {
			if u.Host != "" {
				hosts = append(hosts, u.Host)
			}
		}
		var err error
		if info, err = transport.SelfCert(n.log, filepath.Join(n.cfg.DataDir, "fixtures", port), hosts, uint(n.cfg.SelfSignedCertYears)); err != nil {
			return info, fmt.Errorf("--%sauto-tls: %w", prefix, err)
		}
	}
	for _, pair := range []struct{ flags, cert, key string }{
		{prefix, info.CertFile, info.KeyFile}, {prefix + "client-", info.ClientCertFile, info.ClientKeyFile},
	} {
		if pair.cert == "" || pair.key == "" {
			continue // transport says what is missing, if it is needed
		}
		loaded, err := tls.LoadX509KeyPair(pair.cert, pair.key)
		if err != nil {
			return info, fmt.Errorf("--%scert-file=%s with --%skey-file=%s: %w", pair.flags, pair.cert, pair.flags, pair.key, err)
		}
		if now := time.Now(); now.After(loaded.Leaf.NotAfter) || now.Before(loaded.Leaf.NotBefore) {
			n.log.Error("certificate has expired or is not yet valid; replace the file", zap.String("file", pair.cert),
				zap.Time("not-before", loaded.Leaf.NotBefore), zap.Time("not-after", loaded.Leaf.NotAfter))
		}
	}
	if err := checkAuthorities(info.TrustedCAFile); err != nil {
		return info, fmt.Errorf("--%strusted-ca-file=%s: %w", prefix, info.TrustedCAFile, err)
	}
	if err := checkRevoked(info.CRLFile); err != nil {
		return info, fmt.Errorf("--%s-crl-file=%s: %w", port, info.CRLFile, err)
	}
	return n.cfg.WithSuites(info), nil
}

// checkAuthorities refuses a file that would make every certificate a bad one.
func checkAuthorities(file string) error {
	if file == "" {
		return nil
	}
	content, err := os.ReadFile(file)
	if err == nil && !x509.NewCertPool().AppendCertsFromPEM(content) {
		err = errors.New("the file holds no PEM certificate")
	}
	return err
}

func checkRevoked(file string) error {
	if file == "" {
		return nil
	}
	content, err := os.ReadFile(file)
	if err == nil {
		if _, err = x509.ParseRevocationList(content); err != nil {
			err = fmt.Errorf("must be a list of revoked certificates in DER: %w", err)
		}
	}
	return err
}

// refusals logs connections whose TLS handshake fails. Who tries again and again is
// logged once an hour for each reason.
type refusals struct {
	log     *zap.Logger
	message string
	limit   logging.Limiter // by host and reason
}

func newRefusals(port string, log *zap.Logger) *refusals {
	return &refusals{log: log, message: "rejected connection on " + port + " endpoint", limit: logging.Limiter{Interval: time.Hour}}
}

// tell is transport.TLSInfo's HandshakeFailure.
func (r *refusals) tell(c *tls.Conn, err error) {
	if errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) {
		return // a probe of the port
	}
	reason := err
	if op := (*net.OpError)(nil); errors.As(err, &op) {
		reason = op.Err // without the client's port
	}
	host, _, splitErr := net.SplitHostPort(c.RemoteAddr().String())
	if splitErr != nil {
		host = "" // a Unix socket
	}
	if !r.limit.Allow(host+" "+reason.Error(), time.Now()) {
		return
	}
	fields := []zap.Field{zap.Stringer("remote-addr", c.RemoteAddr()), zap.Error(err)}
	if certificates := c.ConnectionState().PeerCertificates; len(certificates) > 0 {
		leaf := certificates[0]
		fields = append(fields, zap.Stringer("subject", leaf.Subject), zap.Stringers("ip-addresses", leaf.IPAddresses), zap.Strings("dns-names", leaf.DNSNames))
	}
	r.log.Warn(r.message, fields...)
}
