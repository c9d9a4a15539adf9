package certificates

import (
	"crypto/x509"
	"math/big"
	"os"
	"strings"
	"testing"
)

func TestTheCAOfAnotherClusterNeedsConsent(t *testing.T) {
	s := newSite(t)
	s.intermediate(unchanged, unchanged)
	s.run("init p n1=h", "init other n1=h", "init q n1=h"+viaIntermediate)
	for _, file := range []string{"ca.crt", "ca.key", "ca.crl"} {
		s.join("copied/"+file, "p/operator/"+file)
	}
	for _, line := range []string{
		"init own n1=i --ca p/operator/ca.crt --ca-key p/operator/ca.key",
		"init own n1=i --ca p/n1/ca.crt --ca-key p/operator/ca.key",
		"init own n1=i --ca copied/ca.crt --ca-key copied/ca.key",
		"init own n1=i --ca q/operator/ca.crt --ca-key q/operator/ca.key",
		"init own n1=i --peer-ca p/operator/peer-ca.crt --peer-ca-key p/operator/peer-ca.key",
		"init own n1=i --ca p/operator/peer-ca.crt --ca-key p/operator/peer-ca.key",
		"cert --dir other rotate trust --skip-check --ca p/operator/ca.crt --ca-key p/operator/ca.key",
	} {
		s.refuses(line, "--allow-shared-ca")
		s.check(os.RemoveAll(s.path("own")))
	}

	// The operator's own CA may be named after the product.
	s.issue("named/ca", nil, asCA, func(c *x509.Certificate) { c.Subject.CommonName = "Hawser client CA" })
	s.run("init own n1=i --ca named/ca.crt --ca-key named/ca.key")

	// A CA that merely lies in the directory is nobody's yet.
	s.issue("other/operator/next", nil, asCA)
	s.run("cert --dir other rotate trust --skip-check --ca other/operator/next.crt --ca-key other/operator/next.key")
}

func TestAStandbyStartsWithTheRevocationsOfItsCA(t *testing.T) {
	s := newSite(t)
	s.run("init p n1=h", "cert --dir p issue shop", "cert --dir p issue late", "cert --dir p revoke shop", "init s n1=i"+shareCA)
	shop := s.leaf("p/operator/shop.crt")
	s.wantRevoked("s/n1/ca.crl", true, shop)

	s.run("cert --dir p revoke late", "init s n2=j")
	s.wantRevoked("s/n2/ca.crl", true, shop, s.leaf("p/operator/late.crt"))

	s.join("bare/ca.crt", "p/operator/ca.crt")
	s.join("bare/ca.key", "p/operator/ca.key")
	s.refuses("init t n1=i --ca bare/ca.crt --ca-key bare/ca.key --allow-shared-ca", "no revocation list")

	s.run("init u n1=i", "cert --dir u rotate trust --skip-check"+shareCA)
	s.wantRevoked("u/n1/ca.crl", true, shop)
}

func TestTwoClustersRotateTheirSharedCA(t *testing.T) {
	s := newSite(t)
	s.run("init p n1=h", "init s n1=i"+shareCA, "cert --dir p issue shop", "cert --dir p rotate trust --skip-check",
		"cert --dir s rotate trust --skip-check --ca p/operator/rotation/new-ca.key --ca-key p/operator/rotation/new-ca.key --allow-shared-ca")
	for _, step := range []string{"reissue", "retire"} {
		s.run("cert --dir p rotate "+step+" --skip-check", "cert --dir s rotate "+step+" --skip-check")
	}
	s.verifyAsOpenSSL("s/n1/server.crt", "p/operator/ca.crt", "i")
	first := s.leaf("p/operator/shop.crt")
	s.run("cert --dir p renew shop", "cert --dir s revoke p/operator/shop.crt")
	s.wantRevoked("s/n1/ca.crl", true, first)
}

func TestAnOlderOrLostListOfTheOperatorUndoesNothing(t *testing.T) {
	for name, lose := range map[string]func(s *site, older map[string]string){
		"older": func(s *site, older map[string]string) { s.restore("p/operator", older) },
		"lost":  func(s *site, _ map[string]string) { s.check(os.Remove(s.path("p/operator/ca.crl"))) },
	} {
		for _, next := range []string{"cert --dir p revoke b", "cert --dir p rotate trust --skip-check", "init p n2=i"} {
			t.Run(name+"/"+strings.ReplaceAll(next, " ", "_"), func(t *testing.T) {
				s := newSite(t)
				s.run("init p n1=h", "cert --dir p issue a", "cert --dir p issue b")
				older := s.files("p/operator")
				s.run("cert --dir p revoke a")
				lose(s, older)
				s.refuses("cert --dir p renew a", "is revoked")
				s.run(next)
				s.wantRevoked("p/n1/ca.crl", true, s.leaf("p/operator/a.crt"))
				s.wantRevoked("p/operator/ca.crl", true, s.leaf("p/operator/a.crt"))
			})
		}
	}
}

func TestAStandbyRevokesWhatAFileHasReplaced(t *testing.T) {
	for name, file := range map[string]string{"in place": "p/operator/shop.crt", "a copy": "tmp/x.crt", "a copy in the standby": "s/operator/x.crt", "an older copy": "tmp/second.crt"} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			s.run("init p n1=h", "init s n1=i"+shareCA, "cert --dir p issue shop")
			first := s.leaf("p/operator/shop.crt")
			s.run("cert --dir p renew shop --new-key")
			s.join("tmp/second.crt", "p/operator/shop.crt")
			s.run("cert --dir p renew shop")
			if name != "an older copy" {
				s.join(file, "p/operator/shop.crt")
			}
			if out := s.run("cert --dir s revoke " + file); !strings.Contains(out, "revoke there too") {
				t.Errorf("the revocation says: %s", out)
			}
			s.wantRevoked("s/n1/ca.crl", true, first, s.leaf("tmp/second.crt"), s.leaf("p/operator/shop.crt"))

			// Both directories have a root and an n1, which are not the same.
			s.run("cert --dir s revoke p/operator/root.crt n1")
			s.wantRevoked("s/n1/ca.crl", false, s.leaf("s/operator/root.crt"), s.leaf("p/n1/server.crt"))
		})
	}
}

func TestTheFirstClusterRevokesWhatAStandbysFileHasReplaced(t *testing.T) {
	s := newSite(t)
	s.run("init p n1=h", "init s n1=i"+shareCA)
	first := s.leaf("s/operator/root.crt")
	s.run("cert --dir s renew root --new-key", "cert --dir p revoke s/operator/root.crt")
	s.wantRevoked("p/n1/ca.crl", true, first)
	s.wantRevoked("p/n1/ca.crl", false, s.leaf("p/operator/root.crt"))
}

func TestTheRecordOutlastsTheFiles(t *testing.T) {
	for name, test := range map[string]func(s *site, peer, shop *x509.Certificate){
		"a node at a new address": func(s *site, peer, _ *x509.Certificate) {
			s.check(os.Rename(s.path("p/n2"), s.path("old")))
			s.run("init p n2=10.0.6.2", "cert --dir p revoke n2")
			s.wantRevoked("p/n1/peer-ca.crl", true, peer, s.leaf("p/n2/peer.crt"))
		},
		"a node that was moved aside before there was a record": func(s *site, peer, _ *x509.Certificate) {
			s.check(os.RemoveAll(s.path("p/operator/replaced")))
			s.check(os.Rename(s.path("p/n2"), s.path("p/n2.old")))
			s.run("init p n2=10.0.6.2", "cert --dir p revoke n2")
			s.wantRevoked("p/n1/peer-ca.crl", true, peer, s.leaf("p/n2/peer.crt"))
			s.wantRevoked("p/n1/peer-ca.crl", false, s.leaf("p/n1/peer.crt"))
		},
		"a client that was handed out": func(s *site, _, _ *x509.Certificate) {
			s.check(os.Rename(s.path("p/operator/shop.crt"), s.path("shop.crt")))
			if out := s.run("cert --dir p renew"); !strings.Contains(out, "shop.crt is gone") {
				s.t.Errorf("the renewal says: %s", out)
			}
		},
		"only its old address": func(s *site, peer, _ *x509.Certificate) {
			s.check(os.Rename(s.path("p/n2"), s.path("old")))
			s.run("init p n2=10.0.6.2", "cert --dir p revoke n2 --replaced")
			s.wantRevoked("p/n1/peer-ca.crl", true, peer)
			s.wantRevoked("p/n1/peer-ca.crl", false, s.leaf("p/n2/peer.crt"))
		},
		"a deleted node": func(s *site, peer, _ *x509.Certificate) {
			s.check(os.RemoveAll(s.path("p/n2")))
			if status := s.status("p", "n2/peer.crt"); status != "file-missing" {
				s.t.Errorf("its status is %q", status)
			}
			s.refuses("cert --dir p renew n2", "is gone")
			s.run("cert --dir p renew", "cert --dir p revoke n2")
			s.wantRevoked("p/n1/peer-ca.crl", true, peer)
		},
		"a client that is issued again": func(s *site, _, shop *x509.Certificate) {
			s.check(os.Remove(s.path("p/operator/shop.crt")))
			s.check(os.Remove(s.path("p/operator/shop.key")))
			s.run("cert --dir p issue shop --anonymous", "cert --dir p revoke shop")
			s.wantRevoked("p/n1/ca.crl", true, shop)
		},
		"a renamed client": func(s *site, _, shop *x509.Certificate) {
			s.run("cert --dir p renew shop --new-key")
			s.check(os.Rename(s.path("p/operator/shop.crt"), s.path("p/operator/store.crt")))
			s.run("cert --dir p revoke store")
			s.wantRevoked("p/n1/ca.crl", true, shop)
		},
		"a file that has held another's": func(s *site, _, shop *x509.Certificate) {
			s.join("p/operator/scratch.crt", "p/operator/root.crt")
			s.run("cert --dir p issue x")
			s.join("p/operator/scratch.crt", "p/operator/shop.crt")
			s.run("cert --dir p revoke scratch")
			s.wantRevoked("p/n1/ca.crl", true, shop)
			s.wantRevoked("p/n1/ca.crl", false, s.leaf("p/operator/root.crt"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			s.run("init p n1=10.0.0.1 n2=10.0.0.2", "cert --dir p issue shop")
			test(s, s.leaf("p/n2/peer.crt"), s.leaf("p/operator/shop.crt"))
		})
	}
}

func serialOne(c *x509.Certificate) { c.SerialNumber = big.NewInt(1) }

func TestARevocationTakesNoOtherCertificateWithIt(t *testing.T) {
	s := newSite(t)
	ca := s.issue("f/ca", nil, asCA, serialOne)
	a := s.issue("f/a", ca, serialOne)
	s.issue("f/b", ca, serialOne)
	s.refuses("cert --dir f revoke a", "b.crt has the serial number")
	s.run("cert --dir f renew b", "cert --dir f revoke a")
	s.wantRevoked("f/ca.crl", true, a.Certificate)
	s.wantRevoked("f/ca.crl", false, s.leaf("f/b.crt"))
}
