package node

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// securedPorts checks the TLS files of a server for the status and the metrics. TLS reads them for each new connection, so a
// bad file shows nowhere else until an open connection breaks. The zero value has no ports.
type securedPorts struct {
	mu sync.Mutex
	// byName has "client", "peer" or both.
	byName map[string]securedPort
	// expires has the last known end of each file's certificate, by flag.
	expires map[string]time.Time
}

// securedPort is the TLS configuration of one port.
type securedPort struct {
	// name is "client" or "peer", and prefix is that of the port's flags.
	name, prefix string
	info         transport.TLSInfo
	// peerHosts are the names by which the other members reach the peer port. Each check sets them.
	peerHosts []string
	// authorities are read once, as they are for TLS.
	authorities []*x509.Certificate
}

// add has a port checked from now on.
func (s *securedPorts) add(name, prefix string, info transport.TLSInfo) {
	port := securedPort{name: name, prefix: prefix, info: info, authorities: readCertificates(info.TrustedCAFile)}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byName == nil {
		s.byName, s.expires = map[string]securedPort{}, map[string]time.Time{}
	}
	s.byName[name] = port
	if len(port.authorities) > 0 {
		s.expires[prefix+"trusted-ca-file"] = authorityExpiry(port.authorities, readCertificates(info.CertFile))
	}
}

// faults says why new connections, or the next start, would fail at a time. Each text begins with a flag.
// peerURLs are those that the cluster has for this member.
func (s *securedPorts) faults(now time.Time, peerURLs []string) []string {
	s.mu.Lock()
	client, peer := s.byName["client"], s.byName["peer"]
	s.mu.Unlock()
	for _, text := range peerURLs {
		if u, err := url.Parse(text); err == nil && u.Scheme == "https" {
			peer.peerHosts = append(peer.peerHosts, cmp.Or(peer.info.ServerName, u.Hostname()))
		}
	}
	return slices.Concat(client.faults(now), peer.faults(now))
}

func (p securedPort) faults(now time.Time) (found []string) {
	note := func(flag string, err error) {
		if err != nil {
			found = append(found, fmt.Sprintf("--%s: %v", flag, err))
		}
	}
	serves, calls := x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth
	if p.info.ClientCertFile == "" {
		note(p.prefix+"cert-file", p.checkPair(p.info.CertFile, p.info.KeyFile, now, serves, calls))
	} else {
		note(p.prefix+"cert-file", p.checkPair(p.info.CertFile, p.info.KeyFile, now, serves))
		note(p.prefix+"client-cert-file", p.checkPair(p.info.ClientCertFile, p.info.ClientKeyFile, now, calls))
	}
	note(p.name+"-crl-file", checkRevoked(p.info.CRLFile))
	note(p.prefix+"trusted-ca-file", checkAuthorities(p.info.TrustedCAFile))
	if len(p.authorities) > 0 {
		if expiry := authorityExpiry(p.authorities, readCertificates(p.info.CertFile)); now.After(expiry) {
			note(p.prefix+"trusted-ca-file", fmt.Errorf("the authority has expired at %s", expiry.Format(time.RFC3339)))
		}
	}
	return found
}

// checkPair returns why a certificate and its key are unusable, or nil if there are none. A peer certificate must
// also allow the usages.
func (p securedPort) checkPair(certFile, keyFile string, now time.Time, usages ...x509.ExtKeyUsage) error {
	if certFile == "" || keyFile == "" {
		return nil
	}
	if _, err := tls.LoadX509KeyPair(certFile, keyFile); err != nil {
		return err
	}
	chain := readCertificates(certFile)
	if len(chain) == 0 {
		return errors.New("the file holds no certificate")
	}
	switch leaf := chain[0]; {
	case now.After(leaf.NotAfter):
		return fmt.Errorf("the certificate has expired at %s", leaf.NotAfter.Format(time.RFC3339))
	case now.Before(leaf.NotBefore):
		return fmt.Errorf("the certificate is not valid before %s", leaf.NotBefore.Format(time.RFC3339))
	case p.name != "peer" || len(p.authorities) == 0:
		return nil // Only the clients know which authorities they trust, and which name they dial.
	}
	for _, usage := range usages {
		if err := p.checkAsPeer(chain, now, usage); err != nil {
			return fmt.Errorf("a member with the same authorities rejects the certificate: %w", err)
		}
	}
	return nil
}

// checkAsPeer verifies a chain as the other end of a peer connection does.
func (p securedPort) checkAsPeer(chain []*x509.Certificate, now time.Time, usage x509.ExtKeyUsage) error {
	options := x509.VerifyOptions{Roots: poolOf(p.authorities), Intermediates: poolOf(chain[1:]), CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{usage}}
	if _, err := chain[0].Verify(options); err != nil || usage != x509.ExtKeyUsageServerAuth {
		return err
	}
	var mismatch error
	for _, host := range p.peerHosts {
		if mismatch = chain[0].VerifyHostname(host); mismatch == nil {
			break // One URL is enough to reach the member.
		}
	}
	return mismatch
}

func poolOf(certificates []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range certificates {
		pool.AddCert(c)
	}
	return pool
}
