package upgrade

import (
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// The fixture is a directory of `hawser init` for three nodes. The certificates of n1 and of the client shop were renewed,
// and that of the client gone was revoked. The file shop-first.crt beside the directory is shop's first certificate.
const (
	initRelease = "5904cc6"
	initArchive = "testdata/5904cc6-init.zip"
	initDir     = "production"
	firstOfShop = "shop-first.crt"
)

// TestWriteInitFixture writes the fixture if it is missing.
func TestWriteInitFixture(t *testing.T) {
	if _, err := os.Stat(initArchive); err == nil {
		return
	}
	binary, root := releasedBinary(t, initRelease), testcluster.Dir(t)
	dir := filepath.Join(root, initDir)
	out, code := command(t, binary, "init", dir, "n1=127.0.8.11:12379", "n2=127.0.8.12:12379", "n3=127.0.8.13:12379", "--validity", "3650d")
	if code != 0 {
		t.Fatalf("init: exit code %d: %s", code, out)
	}
	cert(t, binary, dir, "issue", "shop")
	cert(t, binary, dir, "issue", "gone")
	first, err := os.ReadFile(filepath.Join(dir, "operator", "shop.crt"))
	check(t, err)
	check(t, os.WriteFile(filepath.Join(root, firstOfShop), first, 0o644))
	cert(t, binary, dir, "renew", "shop", "n1")
	cert(t, binary, dir, "revoke", "gone")
	pack(t, root, initArchive)
}

// cert runs a subcommand of `hawser cert` on a directory.
func cert(t *testing.T, binary, dir string, args ...string) {
	t.Helper()
	out, code := command(t, binary, slices.Concat([]string{"cert"}, args, []string{"--dir", dir})...)
	if code != 0 {
		t.Fatalf("cert %s: exit code %d: %s", args, code, out)
	}
}

// firstBlock returns the content of the first PEM block of a file.
func firstBlock(t *testing.T, path string) []byte {
	t.Helper()
	text, err := os.ReadFile(path)
	check(t, err)
	block, _ := pem.Decode(text)
	if block == nil {
		t.Fatalf("%s has no PEM block", path)
	}
	return block.Bytes
}

func TestDirectoryOfAnEarlierReleaseKeepsItsRenewalsAndRevocations(t *testing.T) {
	root := unpack(t, initArchive)
	dir := filepath.Join(root, initDir)
	revoked := map[string]bool{
		firstOfShop:                    true,
		initDir + "/operator/shop.crt": true,
		initDir + "/operator/gone.crt": true,
		initDir + "/operator/root.crt": false,
	}
	certificates := map[string]*x509.Certificate{}
	for name := range revoked {
		parsed, err := x509.ParseCertificate(firstBlock(t, filepath.Join(root, name)))
		check(t, err)
		certificates[name] = parsed
	}
	cert(t, compat.HawserBinary(t), dir, "revoke", "shop")
	list, err := x509.ParseRevocationList(firstBlock(t, filepath.Join(dir, "n2", "ca.crl")))
	check(t, err)
	for name, want := range revoked {
		listed := slices.ContainsFunc(list.RevokedCertificateEntries, func(e x509.RevocationListEntry) bool {
			return e.SerialNumber.Cmp(certificates[name].SerialNumber) == 0
		})
		if listed != want {
			t.Errorf("%s: revoked is %t", name, listed)
		}
	}
}

// The earlier release has recorded only the certificates that it replaced. The first change records the others.
func TestDirectoryOfAnEarlierReleaseGetsARecord(t *testing.T) {
	root, binary := unpack(t, initArchive), compat.HawserBinary(t)
	dir := filepath.Join(root, initDir)
	parse := func(name string) *x509.Certificate {
		parsed, err := x509.ParseCertificate(firstBlock(t, filepath.Join(root, name)))
		check(t, err)
		return parsed
	}
	wantRevoked := func(listFile string, certificates ...*x509.Certificate) {
		t.Helper()
		list, err := x509.ParseRevocationList(firstBlock(t, filepath.Join(root, listFile)))
		check(t, err)
		for _, c := range certificates {
			if !slices.ContainsFunc(list.RevokedCertificateEntries, func(e x509.RevocationListEntry) bool { return e.SerialNumber.Cmp(c.SerialNumber) == 0 }) {
				t.Errorf("%s lacks a certificate of %s", listFile, c.Subject)
			}
		}
	}
	initialize := func(args ...string) {
		t.Helper()
		if out, code := command(t, binary, append([]string{"init"}, args...)...); code != 0 {
			t.Fatalf("init: exit code %d: %s", code, out)
		}
	}

	standby, ca := filepath.Join(root, "standby"), filepath.Join(dir, "operator", "ca")
	initialize(standby, "n1=127.0.8.21", "--ca", ca+".crt", "--ca-key", ca+".key", "--allow-shared-ca")
	cert(t, binary, standby, "revoke", filepath.Join(dir, "operator", "shop.crt"))
	wantRevoked("standby/n1/ca.crl", parse(initDir+"/operator/gone.crt"), parse(firstOfShop))

	// n1 has moved before the first change, so its files must be named. n3 is deleted after it.
	check(t, os.Rename(filepath.Join(dir, "n1"), filepath.Join(root, "old")))
	beforeRenewal, ofN3 := parse(initDir+"/operator/replaced/n1,peer.crt"), parse(initDir+"/n3/peer.crt")
	initialize(dir, "n1=127.0.8.31")
	check(t, os.RemoveAll(filepath.Join(dir, "n3")))
	cert(t, binary, dir, "revoke", filepath.Join(root, "old", "peer.crt"), "n3")
	wantRevoked(initDir+"/n2/peer-ca.crl", parse("old/peer.crt"), beforeRenewal, ofN3)
	cert(t, binary, dir, "renew", "n1")
}
