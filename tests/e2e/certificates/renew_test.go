package certificates

import (
	"crypto/x509"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/textfile"
)

func TestANewKeyReachesEveryFileThatHasTheOldOne(t *testing.T) {
	type pair struct{ certificate, key string }
	for name, c := range map[string]struct {
		// files are made of app.crt and app.key, which remain only if they are listed.
		files map[string][]string
		pairs []pair
	}{
		"all three":           {map[string][]string{"app.crt": {"crt"}, "app.key": {"key"}, "app.pem": {"crt", "key"}}, []pair{{"app.crt", "app.key"}, {"app.pem", "app.pem"}, {"app.pem", "app.key"}}},
		"both, and the key":   {map[string][]string{"app.key": {"key"}, "app.pem": {"key", "crt"}}, []pair{{"app.pem", "app.pem"}, {"app.pem", "app.key"}}},
		"only both":           {map[string][]string{"app.pem": {"crt", "key"}}, []pair{{"app.pem", "app.pem"}}},
		"both in the key":     {map[string][]string{"app.crt": {"crt"}, "app.key": {"key", "crt"}}, []pair{{"app.crt", "app.key"}, {"app.key", "app.key"}}},
		"both in cfssl's key": {map[string][]string{"app.pem": {"crt"}, "app-key.pem": {"key", "crt"}}, []pair{{"app.pem", "app-key.pem"}, {"app-key.pem", "app-key.pem"}}},
		"two certificates":    {map[string][]string{"app.crt": {"crt"}, "app.pem": {"crt"}, "app.key": {"key"}}, []pair{{"app.crt", "app.key"}, {"app.pem", "app.key"}}},
	} {
		for _, names := range []string{"", "f/" + c.pairs[0].certificate} {
			t.Run(name+"/"+filepath.Base(names), func(t *testing.T) {
				s := newSite(t)
				old := s.issue("app", s.issue("f/ca", nil, asCA))
				for file, parts := range c.files {
					var text string
					for _, part := range parts {
						text += s.read("app." + part)
					}
					s.write("f/"+file, text)
				}
				s.run("cert --dir f renew --new-key " + names)
				for _, p := range c.pairs {
					loaded, err := textfile.KeyPair(s.path("f/"+p.certificate), s.path("f/"+p.key))
					s.check(err)
					if old.key.PublicKey.Equal(loaded.Leaf.PublicKey) {
						t.Errorf("%s has the old key", p.key)
					}
				}
			})
		}
	}
}

func TestARenewalKeepsAKeyInTheFileAsPeopleSaveIt(t *testing.T) {
	s := newSite(t)
	s.issue("app", s.issue("f/ca", nil, asCA))
	s.write("f/app.pem", s.read("app.crt")+"\ufeff"+strings.ReplaceAll(s.read("app.key"), "\n", "\r\n  "))
	s.run("cert --dir f renew")
	_, err := textfile.KeyPair(s.path("f/app.pem"), s.path("f/app.pem"))
	s.check(err)
}

func TestARenewalByAnOrdinaryUserKeepsTheReaders(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("it needs root, to act as another user")
	}
	const operator, servers = 60001, 60002
	s := newSite(t)
	s.run("init p n1=h")
	binary, err := os.ReadFile(s.binary)
	s.check(err)
	s.binary = filepath.Join(t.TempDir(), "hawser")
	s.check(os.WriteFile(s.binary, binary, 0o755))
	for _, dir := range []string{filepath.Dir(s.dir), filepath.Dir(s.binary)} {
		s.check(os.Chmod(dir, 0o755))
	}
	s.check(filepath.WalkDir(s.dir, func(path string, _ fs.DirEntry, _ error) error { return os.Chown(path, operator, operator) }))
	key := s.path("p/n1/server.key")
	s.check(os.Chown(key, operator, servers))
	s.check(os.Chmod(key, 0o640))
	renew := func(groups ...uint32) (string, error) {
		cmd := s.command(t.Context(), "cert --dir p renew --new-key")
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: operator, Gid: operator, Groups: groups}}
		out, err := cmd.CombinedOutput()
		return string(out), err
	}

	before := s.read("p/operator/root.key")
	if out, err := renew(); err == nil || !strings.Contains(out, "would lose its group") || s.read("p/operator/root.key") != before {
		t.Errorf("outside the group, it must refuse and change nothing: %v: %s", err, out)
	}
	if out, err := renew(servers); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	info, err := os.Stat(key)
	s.check(err)
	if group := info.Sys().(*syscall.Stat_t).Gid; group != servers || info.Mode() != 0o640 {
		t.Errorf("the key has the group %d and the mode %v", group, info.Mode())
	}
}

func TestARenewalThatTheCAsEndWouldVoidIsRefused(t *testing.T) {
	for name, ends := range map[string][2]time.Duration{
		"the CA in ten days":   {2000 * day, 10 * day},
		"the root in ten days": {10 * day, 2000 * day},
		"the CA in 100 days":   {2000 * day, 100 * day},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			s.intermediate(endsIn(ends[0]), endsIn(ends[1]))
			out := s.run("init p n1=h" + viaIntermediate)
			if time.Until(s.leaf("p/n1/server.crt").NotAfter) > min(ends[0], ends[1]) || !strings.Contains(out, "expires on") {
				t.Errorf("the certificate must end with its chain, and init must say so: %s", out)
			}
			s.refuses("cert --dir p renew", "cannot be renewed beyond")
			s.run("cert --dir p renew --new-key --validity 5d")
		})
	}
}

func TestARenewalGoesAsFarAsTheCALasts(t *testing.T) {
	s := newSite(t)
	ca := s.issue("f/ca", nil, asCA, endsIn(100*day))
	s.refuses("cert --dir f renew", "nothing was renewed")
	s.issue("f/app", ca)
	out := s.run("cert --dir f renew")
	if !s.leaf("f/app.crt").NotAfter.Equal(ca.NotAfter) || !strings.Contains(out, "expires on") {
		t.Errorf("it ends at %v: %s", s.leaf("f/app.crt").NotAfter, out)
	}
}

func TestCertificatesThatSayCATrue(t *testing.T) {
	s := newSite(t)
	ca := s.issue("f/ca", nil, asCA)
	s.issue("f/server", ca, saysCA, func(c *x509.Certificate) { c.DNSNames = []string{"h"} })
	s.issue("f/client", ca, saysCA, func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth} })
	s.issue("f/peer", ca, saysCA, func(c *x509.Certificate) {
		c.DNSNames = []string{"h"}
		c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
		c.KeyUsage = x509.KeyUsageCertSign
	})
	s.run("cert --dir f renew")
	for _, name := range []string{"server", "client", "peer"} {
		if c := s.leaf("f/" + name + ".crt"); c.IsCA || time.Until(c.NotAfter) < 300*day {
			t.Errorf("%s ends at %v, and is a CA: %t", name, c.NotAfter, c.IsCA)
		}
	}

	// Nothing tells this one from an intermediate CA.
	bare := s.issue("f/bare", ca, saysCA)
	if out, code := s.try("cert --dir f renew"); code == 0 || !strings.Contains(out, "bare.crt says CA:TRUE") || !s.leaf("f/bare.crt").Equal(bare.Certificate) {
		t.Errorf("exit code %d: %s", code, out)
	}
	s.run("cert --dir f revoke bare")
	s.wantRevoked("f/ca.crl", true, bare.Certificate)
}
