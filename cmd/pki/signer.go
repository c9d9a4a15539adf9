package pki

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"math/big"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/keyserial"
	"github.com/hawser-kv/hawser/internal/textfile"
)

const (
	// DefaultValidity is that of the certificates of servers and clients.
	DefaultValidity = 365 * 24 * time.Hour
	caValidity      = 10 * DefaultValidity
	// ExpiryNotice is how long before its end a certificate counts as expiring.
	ExpiryNotice = 30 * 24 * time.Hour
	// backdating lets a machine whose clock is behind accept a new certificate.
	backdating = time.Hour
	// caNamePattern matches the common names that newSigner gives.
	caNamePattern = `^Hawser (client|peer) CA [A-Z2-7]{6}$`
)

// signer is a CA with its key.
type signer struct {
	// chain is the CA's certificate, followed by the known ones above it.
	chain []*x509.Certificate
	key   crypto.Signer
}

// newSigner creates the CA of a port.
func newSigner(p port) (*signer, error) {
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

// readSigner returns the CA of a key in a file of certificates. Its chain may be there, in the key's file, or among some more.
func readSigner(certFile, keyFile string, more []*x509.Certificate) (*signer, error) {
	_, keyText, err := textfile.KeyPairPEM(certFile, keyFile)
	if err != nil {
		return nil, err
	}
	known, err := textfile.Certificates(certFile)
	if err != nil {
		return nil, err
	}
	known = append(known, more...)
	for _, ca := range longestFirst(known) {
		var pair tls.Certificate
		pair, err = tls.X509KeyPair(textfile.EncodeCertificates([]*x509.Certificate{ca}), keyText)
		if err != nil {
			continue
		}
		if !ca.IsCA || ca.KeyUsage != 0 && ca.KeyUsage&x509.KeyUsageCertSign == 0 {
			return nil, fmt.Errorf("%s: the certificate of %q may not sign others; give that of a CA", certFile, ca.Subject)
		}
		if isRegular(keyFile) {
			besideKey, _ := textfile.Certificates(keyFile) // It need not have any.
			known = append(known, besideKey...)
		}
		return &signer{chainOf(ca, known), pair.PrivateKey.(crypto.Signer)}, nil
	}
	return nil, fmt.Errorf("%s with %s: %w", certFile, keyFile, err)
}

// encode returns a file from which readSigner takes both the key and the chain.
func (s *signer) encode() []byte {
	return append(encodeKey(s.key), textfile.EncodeCertificates(s.chain)...)
}

func (s *signer) certificate() *x509.Certificate { return s.chain[0] }

// inChain reports whether a certificate has the key of this CA, or of one above it.
func (s *signer) inChain(c *x509.Certificate) bool { return hasKeyOf(s.chain, c) }

func (s *signer) issued(c *x509.Certificate) bool {
	return c.CheckSignatureFrom(s.certificate()) == nil
}

// serialsOf returns the serial numbers that revoke those certificates that this CA has issued, and their keys, unless a
// certificate that is to be kept has the same.
func (s *signer) serialsOf(certificates []*x509.Certificate, kept []Certificate) (serials []*big.Int) {
	for _, c := range certificates {
		if !s.issued(c) {
			continue
		}
		serials = append(serials, c.SerialNumber)
		if !slices.ContainsFunc(kept, func(k Certificate) bool { return sameKey(k.Certificate, c) }) {
			serials = append(serials, keyserial.Of(c))
		}
	}
	return serials
}

// firstToEnd returns the CA of the chain that expires first.
func (s *signer) firstToEnd() *x509.Certificate {
	return slices.MinFunc(s.chain, byExpiry)
}

// checkDates fails unless the whole chain is valid now.
func (s *signer) checkDates() error {
	now := time.Now()
	for _, ca := range s.chain {
		if now.Before(ca.NotBefore) || now.After(ca.NotAfter) {
			return fmt.Errorf("the CA %q is valid only from %s to %s; check the clock, or replace the CA",
				ca.Subject, ca.NotBefore.Format(time.RFC3339), ca.NotAfter.Format(time.RFC3339))
		}
	}
	return nil
}

// sign returns a verified certificate that has the names and usages of another one, followed by the intermediate CAs.
// The certificate is no CA's, and does not outlast the chain.
func (s *signer) sign(like *x509.Certificate, key crypto.PublicKey, validity time.Duration) ([]*x509.Certificate, error) {
	if err := s.checkDates(); err != nil {
		return nil, err
	}
	publicKey, err := x509.MarshalPKIXPublicKey(key)
	if err != nil {
		return nil, err
	}
	// Without both key identifiers, OpenSSL takes a certificate that has its CA's name for a root.
	keyID := sha256.Sum256(publicKey)
	now := time.Now()
	c, err := createCertificate(&x509.Certificate{
		SubjectKeyId: keyID[:20], AuthorityKeyId: s.certificate().SubjectKeyId,
		Subject: like.Subject, RawSubject: like.RawSubject, DNSNames: like.DNSNames, IPAddresses: like.IPAddresses, URIs: like.URIs, EmailAddresses: like.EmailAddresses,
		KeyUsage:    like.KeyUsage&^(x509.KeyUsageCertSign|x509.KeyUsageCRLSign) | x509.KeyUsageDigitalSignature,
		ExtKeyUsage: like.ExtKeyUsage, UnknownExtKeyUsage: like.UnknownExtKeyUsage, BasicConstraintsValid: true,
		NotBefore: now.Add(-backdating), NotAfter: now.Add(min(validity, s.firstToEnd().NotAfter.Sub(now))),
	}, s.certificate(), key, s.key)
	if err != nil {
		return nil, err
	}
	if err := s.verify(c); err != nil {
		return nil, fmt.Errorf("the CA %q cannot sign for %q: %w", s.certificate().Subject, c.Subject, err)
	}
	return slices.Insert(slices.DeleteFunc(slices.Clone(s.chain), isRoot), 0, c), nil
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
