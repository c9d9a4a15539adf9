package node

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// securedPorts checks the TLS files of a server for the status. TLS reads them for each new connection, so a
// bad file shows nowhere else until an open connection breaks. The zero value has no ports.
type securedPorts struct {
	mu sync.Mutex
	// byName has "client", "peer" or both.
	byName map[string]securedPort
}

// securedPort is the TLS configuration of one port.
type securedPort struct {
	// name is "client" or "peer", and prefix is that of the port's flags.
	name, prefix string
	info         transport.TLSInfo
	// authorities are read once, as they are for TLS.
	authorities []*x509.Certificate
}

func (s *securedPorts) add(name, prefix string, info transport.TLSInfo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byName == nil {
		s.byName = map[string]securedPort{}
	}
	s.byName[name] = securedPort{name: name, prefix: prefix, info: info, authorities: readCertificates(info.TrustedCAFile)}
}

// faults says why new connections fail at a time. Each text begins with a flag.
func (s *securedPorts) faults(now time.Time) []string {
	s.mu.Lock()
	client, peer := s.byName["client"], s.byName["peer"]
	s.mu.Unlock()
	return slices.Concat(client.faults(now), peer.faults(now))
}

func (p securedPort) faults(now time.Time) (found []string) {
	note := func(flag string, err error) {
		if err != nil {
			found = append(found, fmt.Sprintf("--%s: %v", flag, err))
		}
	}
	note(p.prefix+"cert-file", p.checkPair(p.info.CertFile, p.info.KeyFile, now))
	note(p.prefix+"client-cert-file", p.checkPair(p.info.ClientCertFile, p.info.ClientKeyFile, now))
	note(p.name+"-crl-file", checkRevoked(p.info.CRLFile))
	if len(p.authorities) > 0 {
		if expiry := authorityExpiry(p.authorities, readCertificates(p.info.CertFile)); now.After(expiry) {
			note(p.prefix+"trusted-ca-file", fmt.Errorf("the authority has expired at %s", expiry.Format(time.RFC3339)))
		}
	}
	return found
}

// checkPair returns why a certificate and its key are unusable. It returns nil if there are none.
func (p securedPort) checkPair(certFile, keyFile string, now time.Time) error {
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
		return nil // Clients may trust another authority than the one that signs their own certificates.
	}
	options := x509.VerifyOptions{
		Roots: poolOf(p.authorities), Intermediates: poolOf(chain[1:]), CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	}
	if _, err := chain[0].Verify(options); err != nil {
		return fmt.Errorf("the authorities that this member read at its start reject the certificate: %w", err)
	}
	return nil
}

func poolOf(certificates []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range certificates {
		pool.AddCert(c)
	}
	return pool
}
