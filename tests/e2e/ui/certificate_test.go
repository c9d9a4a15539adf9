package ui

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// newPageWithCertificate starts a browser that trusts an authority, and presents a certificate to one server without asking.
// Its home directory is temporary, so the user's own certificates stay untouched.
func newPageWithCertificate(t *testing.T, ca *certificates.Authority, pair certificates.Pair, server *processes.Member) page {
	home := t.TempDir()
	store, profile, bundle := filepath.Join(home, ".pki", "nssdb"), filepath.Join(home, "profile"), filepath.Join(home, "client.p12")
	must(t)(nil, os.MkdirAll(store, 0o700))
	for _, command := range [][]string{
		{"openssl", "pkcs12", "-export", "-in", pair.Cert, "-inkey", pair.Key, "-out", bundle, "-passout", "pass:"},
		{"certutil", "-d", "sql:" + store, "-N", "--empty-password"},
		{"certutil", "-d", "sql:" + store, "-A", "-n", "authority", "-t", "C,,", "-i", ca.File},
		{"pk12util", "-d", "sql:" + store, "-i", bundle, "-W", ""},
	} {
		if out, err := exec.CommandContext(t.Context(), command[0], command[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%s (from Debian's openssl or libnss3-tools): %v\n%s", command[0], err, out)
		}
	}
	preferences := fmt.Sprintf(`{"profile": {"content_settings": {"exceptions": {"auto_select_certificate": {%q: {"setting": {"filters": [{}]}}}}}}}`,
		server.ClientURL()+",*")
	must(t)(nil, os.MkdirAll(filepath.Join(profile, "Default"), 0o700))
	must(t)(nil, os.WriteFile(filepath.Join(profile, "Default", "Preferences"), []byte(preferences), 0o600))
	return newPage(t, chromedp.Env("HOME="+home), chromedp.UserDataDir(profile))
}

func TestACertificateSignsIn(t *testing.T) {
	ca, ctx := certificates.NewAuthority(t), t.Context()
	own := ca.Issue(t, "server", nil)
	cluster := startClusterWith(t, processes.Options{
		Members: 1, ClientTLS: ca.Client(t, ca.Issue(t, "root", nil)),
		Flags: []string{"--bcrypt-cost=4", "--cert-file", own.Cert, "--key-file", own.Key, "--trusted-ca-file", ca.File, "--client-cert-auth"},
	})
	c, server := cluster.Client(t), cluster.Members[0]
	fill(t, c, adminpb.NewAdminClient(c.ActiveConnection()))
	for _, user := range []string{"root", "carol"} {
		must(t)(c.UserAdd(ctx, user, "secret"))
		must(t)(c.UserGrantRole(ctx, user, "root"))
	}
	must(t)(c.AuthEnable(ctx))

	p := newPageWithCertificate(t, ca, ca.Issue(t, "carol", nil), server)
	p.open(server)
	p.await(allLoaded + "&&" + shows("#usage td", "/registry/"))
	if !p.holds(`document.querySelector('#login').hidden && document.querySelector('#sign-out').hidden && sessionStorage.length === 0`) {
		t.Errorf("the page has a session, or asks for one:\n%s", p.text())
	}
	p.screenshot("certificate")

	t.Log("the certificate has only its user's rights")
	must(t)(c.UserRevokeRole(ctx, "carol", "root"))
	p.await(shows("#login-error", "lacks the root role") + "&& !" + hasKeys)

	t.Log("a password takes its place")
	p.signIn("root", "secret")
	p.await(allLoaded + "&&" + shows("#usage td", "/registry/") + "&&" + shows("#sign-out", "Sign out"))
}
