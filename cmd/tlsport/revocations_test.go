package tlsport

import (
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/textfile"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/certificates"
)

// testStore fails its writes while err is set.
type testStore struct {
	content []byte
	err     error
}

func (s *testStore) Name() string          { return "the store" }
func (s *testStore) Read() ([]byte, error) { return s.content, nil }

func (s *testStore) Write(content []byte) error {
	if s.err == nil {
		s.content = content
	}
	return s.err
}

// revoking is a client port whose files and store outlast it.
type revoking struct {
	*Port
	t     *testing.T
	info  transport.TLSInfo
	store testStore
}

func newRevoking(t *testing.T, list string, trusted ...string) *revoking {
	dir := t.TempDir()
	r := &revoking{t: t, info: transport.TLSInfo{TrustedCAFile: filepath.Join(dir, "ca"), CRLFile: filepath.Join(dir, "crl")}}
	certificates.Join(t, r.info.TrustedCAFile, trusted...)
	certificates.Join(t, r.info.CRLFile, list)
	r.restart()
	return r
}

func (r *revoking) check(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *revoking) restart() {
	r.Port = new(Port)
	r.check(r.Open("client", r.info, PeerRole{}, &r.store, zap.NewNop()))
}

// take replaces the list, and returns its report.
func (r *revoking) take(list string) *adminpb.TLSFile {
	certificates.Join(r.t, r.info.CRLFile, list)
	return r.Report(time.Now())[1]
}

// want checks the verdict on a client that shows the certificates of some files.
func (r *revoking) want(when string, admitted bool, files ...string) {
	r.t.Helper()
	var shown []*x509.Certificate
	for _, file := range files {
		one, err := textfile.Certificates(file)
		r.check(err)
		shown = append(shown, one...)
	}
	set := r.reload()
	verified, err := shown[0].Verify(x509.VerifyOptions{Roots: set[trustedFile].pool, Intermediates: textfile.CertPool(shown)})
	r.check(err)
	if err := set.judge(&tls.ConnectionState{PeerCertificates: shown, VerifiedChains: verified}); (err == nil) != admitted {
		r.t.Errorf("%s: %v", when, err)
	}
}

func TestRevocationsOnlyGrow(t *testing.T) {
	t.Parallel()
	ca, other := certificates.NewAuthority(t), certificates.NewAuthority(t)
	leaked := ca.Issue(t, "leaked", nil)
	r := newRevoking(t, ca.Revoke(t, leaked), ca.File)
	for name, list := range map[string]string{"an older list": ca.Revoke(t), "another CA's list": other.Revoke(t)} {
		if f := r.take(list); !strings.Contains(f.Outdated, "lacks 1 revocation") {
			t.Errorf("%s: %v", name, f)
		}
		r.want(name, false, leaked.Cert)
		r.restart()
		r.want(name+" and a restart", false, leaked.Cert)
	}

	// The CA may drop the certificate once the list that had it has run out.
	r.take(ca.Revoke(t))
	if f := r.Report(time.Now().Add(2 * time.Hour))[1]; !strings.Contains(f.Outdated, "was due for an update") {
		t.Errorf("later: %v", f)
	}
	r.info.CRLFile = ""
	r.restart()
	r.want("without the flag", false, leaked.Cert)
}

func TestTheRevocationsOfARetiredCAAreNotMissed(t *testing.T) {
	t.Parallel()
	old, next := certificates.NewAuthority(t), certificates.NewAuthority(t)
	r := newRevoking(t, old.Revoke(t, old.Issue(t, "leaked", nil)), old.File)
	certificates.Join(t, r.info.TrustedCAFile, next.File)
	r.restart()
	r.want("the same serial number of the next CA", true, next.Issue(t, "new", nil).Cert)
	if f := r.take(next.Revoke(t)); f.Outdated != "" {
		t.Error(f.Outdated)
	}
}

func TestASerialNumberCountsOnlyUnderItsIssuer(t *testing.T) {
	t.Parallel()
	root := certificates.NewAuthority(t)
	r := newRevoking(t, root.Revoke(t), root.File)
	asCA := func(c *x509.Certificate) {
		c.IsCA = true
		c.BasicConstraintsValid = true
		c.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign
	}
	load := func(p certificates.Pair) (*x509.Certificate, crypto.Signer) {
		pair, err := textfile.KeyPair(p.Cert, p.Key)
		r.check(err)
		return pair.Leaf, pair.PrivateKey.(crypto.Signer)
	}
	write := func(content []byte) string {
		file := filepath.Join(t.TempDir(), "file")
		r.check(os.WriteFile(file, content, 0o600))
		return file
	}
	issue := func(by certificates.Pair, serial *big.Int) string {
		ca, key := load(by)
		der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{SerialNumber: serial, NotBefore: ca.NotBefore, NotAfter: ca.NotAfter}, ca, key.Public(), key)
		r.check(err)
		return write(textfile.EncodeCertificates([]*x509.Certificate{{Raw: der}}))
	}
	revoke := func(by certificates.Pair, serial *big.Int, reason int) {
		ca, key := load(by)
		der, err := x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
			Number: serial, ThisUpdate: ca.NotBefore, NextUpdate: ca.NotAfter,
			RevokedCertificateEntries: []x509.RevocationListEntry{{SerialNumber: serial, RevocationTime: ca.NotBefore, ReasonCode: reason}},
		}, ca, key)
		r.check(err)
		r.take(write(der))
	}
	a, b := root.Issue(t, "a", asCA), root.Issue(t, "b", asCA)
	good, paused := big.NewInt(100), big.NewInt(101)

	revoke(a, paused, 6)
	r.want("on hold", false, issue(a, paused), a.Cert)
	revoke(a, a.Serial, 0)
	r.want("released", true, issue(a, paused), a.Cert)
	r.want("the revoked one", false, issue(a, a.Serial), a.Cert)
	r.want("another of its CA, which has that number too", true, issue(a, good), a.Cert)
	r.want("that number from another CA", true, issue(b, a.Serial), b.Cert)
	r.take(root.Revoke(t, certificates.Pair{Serial: big.NewInt(1)}, b))
	r.want("with a root that has a revoked number", true, issue(a, good), a.Cert, root.File)
	r.want("of a revoked CA", false, issue(b, good), b.Cert)
}

func TestAFailingStoreIsReportedAndRetried(t *testing.T) {
	t.Parallel()
	ca := certificates.NewAuthority(t)
	leaked := ca.Issue(t, "leaked", nil)
	r := newRevoking(t, ca.Revoke(t), ca.File)
	r.store.err = errors.New("disk full")
	if f := r.take(ca.Revoke(t, leaked)); f.Unsaved != "disk full" {
		t.Errorf("the report is %v", f)
	}
	r.want("at once", false, leaked.Cert)
	r.store.err = nil
	r.Reload()
	if f := r.take(ca.Revoke(t)); f.Unsaved != "" {
		t.Errorf("the report is %v", f)
	}
	r.restart()
	r.want("after a restart", false, leaked.Cert)

	for content, cause := range map[string]string{string(r.store.content[:20]): "delete this file", "{}": "no record", `{"format":2}`: "has format 2"} {
		err := new(Port).Open("client", r.info, PeerRole{}, &testStore{content: []byte(content)}, zap.NewNop())
		if err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%s: %v", content, err)
		}
	}
}

func TestTheReportOfALongListIsBounded(t *testing.T) {
	t.Parallel()
	ca := certificates.NewAuthority(t)
	revoked := make([]certificates.Pair, 100_000)
	for i := range revoked {
		revoked[i].Serial = big.NewInt(int64(i + 10))
	}
	r := newRevoking(t, ca.Revoke(t, revoked...), ca.File)
	last := len(revoked) - 1
	r.take(ca.Revoke(t, revoked[:last]...))
	got := r.Report(time.Now())[0].Revocations[0]
	if int(got.Count) != len(revoked) || len(got.Serials) != maxReportedSerials || got.Serials[0] != serialText(revoked[last].Serial) {
		t.Errorf("%d revocations, %d serial numbers, and first %s", got.Count, len(got.Serials), got.Serials[0])
	}
}
