package certificates

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"path/filepath"
	"time"

	"github.com/hawser-kv/hawser/internal/textfile"
)

const day = 24 * time.Hour

// issued is a certificate of another tool, with its key.
type issued struct {
	*x509.Certificate
	key *ecdsa.PrivateKey
}

// issue writes BASE.crt and BASE.key of a client. Without an issuer, it signs itself.
func (s *site) issue(base string, by *issued, changes ...func(*x509.Certificate)) *issued {
	s.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	s.check(err)
	template := &x509.Certificate{Subject: pkix.Name{CommonName: filepath.Base(base)}, NotBefore: time.Now().Add(-day), NotAfter: time.Now().Add(5 * day)}
	for _, change := range changes {
		change(template)
	}
	if by == nil {
		by = &issued{template, key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, by.Certificate, key.Public(), by.key)
	s.check(err)
	made, err := x509.ParseCertificate(der)
	s.check(err)
	s.write(base+".crt", string(textfile.EncodeCertificates([]*x509.Certificate{made})))
	der, err = x509.MarshalPKCS8PrivateKey(key)
	s.check(err)
	s.write(base+".key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})))
	return &issued{made, key}
}

func asCA(c *x509.Certificate) {
	saysCA(c)
	c.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign
	c.NotAfter = time.Now().Add(2000 * day)
}

func saysCA(c *x509.Certificate) {
	c.IsCA = true
	c.BasicConstraintsValid = true
}

func endsIn(d time.Duration) func(*x509.Certificate) {
	end := time.Now().Add(d)
	return func(c *x509.Certificate) { c.NotAfter = end }
}

// intermediate writes a root, a CA below it, and both in corp/chain.crt. viaIntermediate are the flags that take that CA.
func (s *site) intermediate(ofRoot, ofCA func(*x509.Certificate)) (root, ca *issued) {
	root = s.issue("corp/top", nil, asCA, ofRoot)
	ca = s.issue("corp/sub", root, asCA, ofCA)
	s.join("corp/chain.crt", "corp/sub.crt", "corp/top.crt")
	return root, ca
}

const viaIntermediate = " --ca corp/chain.crt --ca-key corp/sub.key"

func unchanged(*x509.Certificate) {}

// verifyAsOpenSSL checks a server's file like a client that follows the chain up to a root in its CA file.
func (s *site) verifyAsOpenSSL(file, caFile, host string) {
	s.t.Helper()
	roots := x509.NewCertPool()
	for _, ca := range s.certificates(caFile) {
		if ca.CheckSignatureFrom(ca) == nil {
			roots.AddCert(ca)
		}
	}
	chain := s.certificates(file)
	if _, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: textfile.CertPool(chain[1:]), DNSName: host}); err != nil {
		s.t.Errorf("%s for %s: %v", file, host, err)
	}
}
