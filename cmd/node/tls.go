package node

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"path/filepath"
	"slices"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// loadClientTLS reads the files for the clients' addresses, if any of them needs TLS.
func (n *process) loadClientTLS() error {
	urls := slices.Concat(n.cfg.ListenClientURLs, n.cfg.ListenClientHTTPURLs, n.cfg.ListenMetricsURLs)
	if !slices.ContainsFunc(urls, config.IsSecure) {
		return nil
	}
	return n.openPort(&n.clientTLS, "client", n.cfg.ClientTLS, n.cfg.ClientAutoTLS, urls, peerRole{})
}

// loadPeerTLS reads the files that protect a member's connections to the others, unless that is done.
func (n *process) loadPeerTLS() error {
	if n.peerTLS.name != "" {
		return nil
	}
	if warning := peerTrustWarning(&n.cfg.Config); warning != "" {
		n.log.Warn(warning)
	}
	role := peerRole{serves: true, calls: true, serverName: n.cfg.PeerTLS.ServerName, urls: func() []string { return nil }}
	return n.openPort(&n.peerTLS, "peer", n.cfg.PeerTLS, n.cfg.PeerAutoTLS, n.cfg.ListenPeerURLs, role)
}

// openPort completes the settings of a port, "client" or "peer", reads its files, and keeps looking for changes.
func (n *process) openPort(p *securedPort, name string, info transport.TLSInfo, auto bool, listening []url.URL, role peerRole) (err error) {
	if auto && info.Empty() {
		var hosts []string
		for _, u := range listening {
			if u.Host != "" {
				hosts = append(hosts, u.Host)
			}
		}
		if info, err = transport.SelfCert(n.log, filepath.Join(n.cfg.DataDir, "fixtures", name), hosts, uint(n.cfg.SelfSignedCertYears)); err != nil {
			return fmt.Errorf("--%sauto-tls: %w", flagPrefix(name), err)
		}
		info.ClientCertFile, info.ClientKeyFile, info.InsecureSkipVerify = "", "", true
	}
	//lint:ignore SA1019 an embedding program may still set them
	for one, list := range map[*string]*[]string{&info.AllowedCN: &info.AllowedCNs, &info.AllowedHostname: &info.AllowedHostnames} {
		if *one != "" {
			*list = append(slices.Clip(*list), *one)
		}
	}
	if len(info.AllowedCNs) > 0 && len(info.AllowedHostnames) > 0 {
		return fmt.Errorf("--%[1]s-cert-allowed-cn and --%[1]s-cert-allowed-hostname are mutually exclusive", name)
	}
	// Only these two files can end an open connection. The others can wait for the next handshake.
	if err = p.open(name, n.cfg.WithSuites(info), role, n.log); err == nil && info.TrustedCAFile+info.CRLFile != "" {
		n.tasks.Every(reloadInterval, func(*background.Task) { p.reload() })
	}
	return err
}

// tlsFiles describes the TLS files in use.
func (n *process) tlsFiles() []*adminpb.TLSFile {
	return slices.Concat(n.clientTLS.report(time.Now()), n.peerTLS.report(time.Now()))
}

// collectTLSFiles exports when the certificates in use expire, and which files are rejected.
func collectTLSFiles(files []*adminpb.TLSFile, out logging.Samples) {
	for _, f := range files {
		if f.ExpiresUnixMs != 0 {
			out.Gauge("hawser_certificate_expiration_timestamp_seconds", "Unix time at which the certificate in the file of each flag expires.", float64(f.ExpiresUnixMs/1000), "flag", f.Flag)
		}
		out.Gauge("hawser_tls_file_rejected", "1 while the server keeps an earlier content of the file of each flag.", float64(min(len(f.Rejected), 1)), "flag", f.Flag)
	}
}

// logRefusals returns what logs the failed TLS handshakes of a port. Who tries again and again is
// logged once an hour for each reason.
func logRefusals(port string, log *zap.Logger) func(*tls.Conn, error) {
	limit := logging.Limiter{Interval: time.Hour} // by host and reason
	return func(c *tls.Conn, err error) {
		if errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) {
			return // a probe of the port
		}
		reason := err
		if op := (*net.OpError)(nil); errors.As(err, &op) {
			reason = op.Err // without the client's port
		}
		host, _, _ := net.SplitHostPort(c.RemoteAddr().String()) // A Unix socket has none.
		if !limit.Allow(host+" "+reason.Error(), time.Now()) {
			return
		}
		fields := []zap.Field{zap.Stringer("remote-addr", c.RemoteAddr()), zap.Error(err)}
		if certificates := c.ConnectionState().PeerCertificates; len(certificates) > 0 {
			leaf := certificates[0]
			fields = append(fields, zap.Stringer("subject", leaf.Subject), zap.Stringers("ip-addresses", leaf.IPAddresses), zap.Strings("dns-names", leaf.DNSNames))
		}
		log.Warn("rejected connection on "+port+" endpoint", fields...)
	}
}
