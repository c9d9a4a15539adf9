package node

import (
	"crypto/x509"
	"encoding/pem"
	"os"
	"slices"
	"time"
)

// authorityExpiry returns when the last authority that has signed the chain expires, or the last of
// all if none has. A bundle may keep expired ones that nobody uses.
func authorityExpiry(authorities, chain []*x509.Certificate) time.Time {
	issuers := slices.DeleteFunc(slices.Clone(authorities), func(ca *x509.Certificate) bool {
		return !slices.ContainsFunc(chain, func(c *x509.Certificate) bool { return c.CheckSignatureFrom(ca) == nil })
	})
	if len(issuers) == 0 {
		issuers = authorities
	}
	return slices.MaxFunc(issuers, byExpiry).NotAfter
}

func byExpiry(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }

// readCertificates returns those that can be read from a PEM file.
func readCertificates(file string) (certificates []*x509.Certificate) {
	content, _ := os.ReadFile(file) // TLS reports a file that it cannot use
	for block, rest := pem.Decode(content); block != nil; block, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil {
			certificates = append(certificates, c)
		}
	}
	return certificates
}

// collect exports when the certificates in use expire. Their files are read at each scrape, as they are for each
// connection. One that cannot be read, as while it is replaced, keeps its last time.
func (s *securedPorts) collect(out samples) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.byName {
		for flag, file := range map[string]string{"cert-file": p.info.CertFile, "client-cert-file": p.info.ClientCertFile} {
			if chain := readCertificates(file); len(chain) > 0 {
				s.expires[p.prefix+flag] = slices.MinFunc(chain, byExpiry).NotAfter
			}
		}
	}
	for flag, at := range s.expires {
		out.gauge("hawser_certificate_expiration_timestamp_seconds", "Unix time at which the certificate in the file of each flag expires.", float64(at.Unix()), "flag", flag)
	}
}
