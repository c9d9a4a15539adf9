package pki

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"math/big"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/textfile"
)

const (
	// DefaultValidity is that of the certificates of servers and clients.
	DefaultValidity = 365 * 24 * time.Hour
	caValidity      = 10 * DefaultValidity
	// backdating lets a machine whose clock is behind accept a new certificate.
	backdating = time.Hour
)

// signer is a CA with its key.
type signer struct {
	// chain is the CA's certificate, followed by the known ones above it.
	chain []*x509.Certificate
	key   crypto.Signer
}

// CAFiles name an existing CA. The zero value asks for a new one.
type CAFiles struct{ Cert, Key string }

// signer reads or creates the CA of a port.
func (f CAFiles) signer(p port) (*signer, error) {
	if f != (CAFiles{}) {
		s, err := readSigner(f.Cert, f.Key)
		if err == nil {
			err = s.checkDates()
		}
		return s, err
	}
	key, err := newKey(nil)
	if err != nil {
		return nil, err
	}
	// The random part tells the CAs of a rotation apart.
	ca := &x509.Certificate{
		Subject:   pkix.Name{CommonName: fmt.Sprintf("Hawser %s CA %.6s", p.name, rand.Text())},
		NotBefore: time.Now().Add(-backdating), NotAfter: time.Now().Add(caValidity),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
	ca, err = createCertificate(ca, ca, key.Public(), key)
	return &signer{[]*x509.Certificate{ca}, key}, err
}

// readSigner takes the first certificate of a file for the CA.
func readSigner(certFile, keyFile string) (*signer, error) {
	pair, err := textfile.KeyPair(certFile, keyFile)
	if err != nil {
		return nil, err
	}
	ca := pair.Leaf
	if !ca.IsCA || ca.KeyUsage != 0 && ca.KeyUsage&x509.KeyUsageCertSign == 0 {
		return nil, fmt.Errorf("%s: the certificate of %q may not sign others; give that of a CA", certFile, ca.Subject)
	}
	others, err := textfile.Certificates(certFile)
	s := &signer{[]*x509.Certificate{ca}, pair.PrivateKey.(crypto.Signer)}
	for {
		i := slices.IndexFunc(others, func(c *x509.Certificate) bool { return !s.inChain(c) && ca.CheckSignatureFrom(c) == nil })
		if i < 0 {
			return s, err
		}
		ca = others[i]
		s.chain = append(s.chain, ca)
	}
}

// encode returns a file from which readSigner takes both the key and the chain.
func (s *signer) encode() []byte {
	return append(encodeKey(s.key), textfile.EncodeCertificates(s.chain)...)
}

func (s *signer) certificate() *x509.Certificate { return s.chain[0] }

// inChain reports whether a certificate has the key of this CA, or of one above it.
func (s *signer) inChain(c *x509.Certificate) bool {
	return slices.ContainsFunc(s.chain, func(own *x509.Certificate) bool {
		return bytes.Equal(own.RawSubjectPublicKeyInfo, c.RawSubjectPublicKeyInfo)
	})
}

func (s *signer) issued(c *x509.Certificate) bool {
	return c.CheckSignatureFrom(s.certificate()) == nil
}

func (s *signer) checkDates() error {
	if ca, now := s.certificate(), time.Now(); now.Before(ca.NotBefore) || now.After(ca.NotAfter) {
		return fmt.Errorf("the CA %q is valid only from %s to %s; check the clock, or replace the CA",
			ca.Subject, ca.NotBefore.Format(time.RFC3339), ca.NotAfter.Format(time.RFC3339))
	}
	return nil
}

// sign returns a file with a certificate that has the names and usages of another one, followed by the intermediate CAs.
// The certificate does not outlast the CA.
func (s *signer) sign(like *x509.Certificate, key crypto.PublicKey, validity time.Duration) ([]byte, error) {
	if err := s.checkDates(); err != nil {
		return nil, err
	}
	now := time.Now()
	c, err := createCertificate(&x509.Certificate{
		Subject: like.Subject, RawSubject: like.RawSubject, DNSNames: like.DNSNames, IPAddresses: like.IPAddresses, URIs: like.URIs, EmailAddresses: like.EmailAddresses,
		KeyUsage: like.KeyUsage | x509.KeyUsageDigitalSignature, ExtKeyUsage: like.ExtKeyUsage, UnknownExtKeyUsage: like.UnknownExtKeyUsage, BasicConstraintsValid: true,
		NotBefore: now.Add(-backdating), NotAfter: now.Add(min(validity, s.certificate().NotAfter.Sub(now))),
	}, s.certificate(), key, s.key)
	if err != nil {
		return nil, err
	}
	// A CA's constraints may forbid the names or the usages.
	roots := textfile.CertPool(s.chain[:1])
	for _, usage := range c.ExtKeyUsage {
		if _, err := c.Verify(x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{usage}, CurrentTime: now.Truncate(time.Second)}); err != nil {
			return nil, fmt.Errorf("the CA %q cannot sign for %q: %w", s.certificate().Subject, c.Subject, err)
		}
	}
	isRoot := func(ca *x509.Certificate) bool { return bytes.Equal(ca.RawIssuer, ca.RawSubject) }
	return textfile.EncodeCertificates(slices.Insert(slices.DeleteFunc(slices.Clone(s.chain), isRoot), 0, c)), nil
}

// issue adds NAME.crt and NAME.key to some files.
func (s *signer) issue(into files, name string, like *x509.Certificate, validity time.Duration) error {
	key, err := newKey(nil)
	if err == nil {
		into[name+".key"] = encodeKey(key)
		into[name+".crt"], err = s.sign(like, key.Public(), validity)
	}
	return err
}

// revoke returns the lists with one of this CA, which also has the serial numbers of the certificates that the CA issued.
func (s *signer) revoke(lists []*x509.RevocationList, certificates ...*x509.Certificate) ([]*x509.RevocationList, error) {
	now, ca := time.Now(), *s.certificate()
	next := &x509.RevocationList{Number: big.NewInt(now.Unix()), ThisUpdate: now.Add(-backdating), NextUpdate: now.Add(caValidity)}
	var kept []*x509.RevocationList
	for _, l := range lists {
		if ca.CheckSignature(l.SignatureAlgorithm, l.RawTBSRevocationList, l.Signature) != nil {
			kept = append(kept, l)
			continue
		}
		next.RevokedCertificateEntries = append(next.RevokedCertificateEntries, l.RevokedCertificateEntries...)
		if l.Number != nil && l.Number.Cmp(next.Number) >= 0 {
			next.Number.Add(l.Number, big.NewInt(1))
		}
	}
	before := len(next.RevokedCertificateEntries)
	for _, c := range certificates {
		if s.issued(c) && !isRevoked(lists, c) {
			next.RevokedCertificateEntries = append(next.RevokedCertificateEntries, x509.RevocationListEntry{SerialNumber: c.SerialNumber, RevocationTime: now})
		}
	}
	if len(kept) < len(lists) && len(next.RevokedCertificateEntries) == before {
		return lists, nil
	}
	// The CAs of kubeadm, cert-manager and openssl may lack what x509 demands of a list's signer. Servers, like etcd, do not demand it.
	ca.KeyUsage |= x509.KeyUsageCRLSign
	if len(ca.SubjectKeyId) == 0 {
		sum := sha256.Sum256(ca.RawSubjectPublicKeyInfo)
		ca.SubjectKeyId = sum[:20]
	}
	der, err := x509.CreateRevocationList(rand.Reader, next, &ca, s.key)
	if err == nil {
		next, err = x509.ParseRevocationList(der)
	}
	return append(kept, next), err
}

func isRevoked(lists []*x509.RevocationList, c *x509.Certificate) bool {
	return slices.ContainsFunc(lists, func(l *x509.RevocationList) bool {
		return bytes.Equal(l.RawIssuer, c.RawIssuer) &&
			slices.ContainsFunc(l.RevokedCertificateEntries, func(e x509.RevocationListEntry) bool { return e.SerialNumber.Cmp(c.SerialNumber) == 0 })
	})
}

func createCertificate(template, parent *x509.Certificate, key crypto.PublicKey, parentKey crypto.Signer) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key, parentKey)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// newKey returns an RSA or ECDSA key like the one that it replaces, and otherwise one on P-256.
func newKey(replaced crypto.PublicKey) (crypto.Signer, error) {
	switch old := replaced.(type) {
	case *rsa.PublicKey:
		return rsa.GenerateKey(rand.Reader, max(old.N.BitLen(), 2048))
	case *ecdsa.PublicKey:
		return ecdsa.GenerateKey(old.Curve, rand.Reader)
	}
	return ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
}
