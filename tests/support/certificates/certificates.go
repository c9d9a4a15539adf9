// Package certificates makes certificates for tests of TLS.
package certificates

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Authority signs certificates. Its own is in File.
type Authority struct {
	File string

	dir         string
	certificate *x509.Certificate
	key         *ecdsa.PrivateKey
	serial      int64
}

// Pair is a certificate and its key, as the flags of servers and clients take them.
type Pair struct {
	Cert, Key string
	Serial    *big.Int
}

// NewAuthority returns an authority whose files are in a temporary directory.
func NewAuthority(tb testing.TB) *Authority {
	tb.Helper()
	a := &Authority{dir: tb.TempDir(), serial: 1}
	a.File = filepath.Join(a.dir, "ca.crt")
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "test authority"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
	a.key = newKey(tb)
	a.certificate = a.sign(tb, template, template, &a.key.PublicKey)
	write(tb, a.File, "CERTIFICATE", a.certificate.Raw)
	return a
}

// Issue makes a certificate of a common name for servers and clients on the loopback
// address. change, which may be nil, changes what it says.
func (a *Authority) Issue(tb testing.TB, commonName string, change func(*x509.Certificate)) Pair {
	tb.Helper()
	a.serial++
	template := &x509.Certificate{
		SerialNumber: big.NewInt(a.serial), Subject: pkix.Name{CommonName: commonName},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		KeyUsage:    x509.KeyUsageDigitalSignature | x509.KeyUsageKeyEncipherment,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		DNSNames:    []string{"localhost"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	if change != nil {
		change(template)
	}
	key := newKey(tb)
	name := filepath.Join(a.dir, template.SerialNumber.String())
	p := Pair{Cert: name + ".crt", Key: name + ".key", Serial: template.SerialNumber}
	write(tb, p.Cert, "CERTIFICATE", a.sign(tb, template, a.certificate, &key.PublicKey).Raw)
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		tb.Fatal(err)
	}
	write(tb, p.Key, "PRIVATE KEY", der)
	return p
}

// Replace puts another pair into the files of p, as who renews certificates does.
func (p Pair) Replace(tb testing.TB, by Pair) {
	tb.Helper()
	for to, from := range map[string]string{p.Cert: by.Cert, p.Key: by.Key} {
		if err := os.Rename(from, to); err != nil {
			tb.Fatal(err)
		}
	}
}

// Revoke returns the file of a list that revokes certificates.
func (a *Authority) Revoke(tb testing.TB, revoked ...Pair) string {
	tb.Helper()
	return a.writeList(tb, 0, revoked)
}

// Hold is Revoke with the reason certificateHold.
func (a *Authority) Hold(tb testing.TB, held ...Pair) string {
	tb.Helper()
	return a.writeList(tb, 6, held)
}

func (a *Authority) writeList(tb testing.TB, reason int, revoked []Pair) string {
	tb.Helper()
	list := &x509.RevocationList{Number: big.NewInt(1), ThisUpdate: time.Now(), NextUpdate: time.Now().Add(time.Hour)}
	for _, p := range revoked {
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries, x509.RevocationListEntry{SerialNumber: p.Serial, RevocationTime: time.Now(), ReasonCode: reason})
	}
	der, err := x509.CreateRevocationList(rand.Reader, list, a.certificate, a.key)
	if err != nil {
		tb.Fatal(err)
	}
	file := filepath.Join(a.dir, "revoked.crl")
	if err := os.WriteFile(file, der, 0o600); err != nil {
		tb.Fatal(err)
	}
	return file
}

// Client is the configuration of a client that trusts the authority and shows the
// certificates of shown, if there are any.
func (a *Authority) Client(tb testing.TB, shown ...Pair) *tls.Config {
	tb.Helper()
	c := &tls.Config{RootCAs: x509.NewCertPool()}
	c.RootCAs.AddCert(a.certificate)
	for _, p := range shown {
		loaded, err := tls.LoadX509KeyPair(p.Cert, p.Key)
		if err != nil {
			tb.Fatal(err)
		}
		// Also to a server that asks for another authority's.
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &loaded, nil }
	}
	return c
}

func newKey(tb testing.TB) *ecdsa.PrivateKey {
	tb.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		tb.Fatal(err)
	}
	return key
}

func (a *Authority) sign(tb testing.TB, template, by *x509.Certificate, public *ecdsa.PublicKey) *x509.Certificate {
	tb.Helper()
	der, err := x509.CreateCertificate(rand.Reader, template, by, public, a.key)
	if err != nil {
		tb.Fatal(err)
	}
	made, err := x509.ParseCertificate(der)
	if err != nil {
		tb.Fatal(err)
	}
	return made
}

func write(tb testing.TB, file, kind string, der []byte) {
	tb.Helper()
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
		tb.Fatal(err)
	}
}

// Join replaces a file by the contents of others.
func Join(tb testing.TB, file string, parts ...string) {
	tb.Helper()
	var joined []byte
	for _, part := range parts {
		content, err := os.ReadFile(part)
		if err != nil {
			tb.Fatal(err)
		}
		joined = append(joined, content...)
	}
	if err := os.WriteFile(file, joined, 0o600); err != nil {
		tb.Fatal(err)
	}
}
