package compat

import (
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	lpb "github.com/hawser-kv/hawser/proto/lockpb"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// TestTLS starts etcd and Hawser with the same certificates. etcdctl, and clients that are
// refused, must not see a difference (etcd/TL1, etcd/TL2, etcd/A5).
func TestTLS(t *testing.T) {
	t.Parallel()
	ca, foreign := certificates.NewAuthority(t), certificates.NewAuthority(t)
	server, root := ca.Issue(t, "server", nil), ca.Issue(t, "root", nil)
	alice, unnamed, stranger := ca.Issue(t, "alice", nil), ca.Issue(t, "", nil), ca.Issue(t, "stranger", nil)
	var members []*processes.Member
	for _, binary := range []string{etcdtools.Server.Path(t), HawserBinary(t)} {
		members = append(members, processes.Run(t, processes.Options{
			Binary: binary, Dir: t.TempDir(), Members: 1, ClientTLS: ca.Client(t, root),
			Flags: []string{"--cert-file", server.Cert, "--key-file", server.Key, "--client-cert-auth", "--trusted-ca-file", ca.File, cheapHash},
		}).Members[0])
	}

	for _, c := range []struct {
		what string
		as   *tls.Config
	}{
		{"no certificate", ca.Client(t)},
		{"another authority's certificate", ca.Client(t, foreign.Issue(t, "root", nil))},
		{"an old version", &tls.Config{RootCAs: ca.Client(t).RootCAs, MaxVersion: tls.VersionTLS11}},
		{"another protocol", &tls.Config{RootCAs: ca.Client(t).RootCAs, GetClientCertificate: ca.Client(t, root).GetClientCertificate, NextProtos: []string{"ftp"}}},
	} {
		if a, b := refusal(t, members[0], c.as), refusal(t, members[1], c.as); a != b {
			t.Errorf("a client with %s: %q from etcd, %q from the other", c.what, a, b)
		}
	}

	pair := ctlPair{newCtlAt(t, members[0].ClientURL()), newCtlAt(t, members[1].ClientURL())}
	run := func(as certificates.Pair, args ...string) {
		t.Helper()
		pair.compare(t, ctlCommand{args: append([]string{"--cacert", ca.File, "--cert", as.Cert, "--key", as.Key}, args...)})
	}
	run(alice, "put", "a", "1")
	run(alice, "member", "list")
	run(alice, "endpoint", "health")
	run(root, "user", "add", "root:pw")
	run(root, "user", "grant-role", "root", "root")
	run(root, "user", "add", "alice", "--no-password")
	run(root, "role", "add", "r")
	run(root, "role", "grant-permission", "r", "readwrite", "a", "--prefix")
	run(root, "user", "grant-role", "alice", "r")
	run(root, "auth", "enable")
	for _, as := range []certificates.Pair{root, alice, unnamed, stranger} {
		run(as, "put", "a", "2")
		run(as, "put", "b", "2")
		run(as, "get", "a", "--prefix")
		run(as, "user", "list")
		run(as, "--user", "root:pw", "get", "b")
		run(as, "--user", "root:wrong", "get", "b")
		if a, b := gateway(t, members[0], ca.Client(t, as)), gateway(t, members[1], ca.Client(t, as)); a != b {
			t.Errorf("the gateway answers %q from etcd, %q from the other", a, b)
		}
		for _, name := range []string{"a/lock", "b/lock"} {
			if a, b := lock(t, members[0], ca.Client(t, as), name), lock(t, members[1], ca.Client(t, as), name); a != b {
				t.Errorf("lock %s: %q from etcd, %q from the other", name, a, b)
			}
		}
	}
}

// refusal returns how a connection ends that a server does not want.
func refusal(t *testing.T, m *processes.Member, as *tls.Config) string {
	t.Helper()
	raw, err := m.Dial(deadline.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	as = as.Clone()
	as.ServerName = "localhost"
	c := tls.Client(raw, as)
	defer func() { _ = c.Close() }() // it has ended
	if err := c.SetDeadline(time.Now().Add(answerWithin)); err != nil {
		t.Fatal(err)
	}
	// With TLS 1.3 the server's word comes after the handshake.
	if _, err = io.Copy(io.Discard, c); err == nil {
		err = errors.New("the end")
	}
	return err.Error()
}

// gateway asks the JSON gateway, to which a certificate does not say who asks (CVE-2018-16886).
func gateway(t *testing.T, m *processes.Member, as *tls.Config) string {
	t.Helper()
	web := &http.Transport{TLSClientConfig: as}
	defer web.CloseIdleConnections()
	r, err := http.NewRequestWithContext(deadline.Context(t), http.MethodPost, m.ClientURL()+"/v3/kv/range", strings.NewReader(`{"key":"YQ=="}`))
	if err != nil {
		t.Fatal(err)
	}
	// Without it etcd's gateway is taken for a client, whose name is that of the server's own certificate.
	r.Header.Set("Accept", "*/*")
	resp, err := (&http.Client{Transport: web}).Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.Status + " " + strings.ReplaceAll(string(body), " ", "") // which protobuf sets by chance
}

// lock asks the server's Lock service, whose calls inside the server are the caller's.
func lock(t *testing.T, m *processes.Member, as *tls.Config, name string) string {
	t.Helper()
	c, err := grpc.NewClient(m.Client, grpc.WithTransportCredentials(credentials.NewTLS(as)))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }() // the answer is there
	resp, err := lpb.NewLockClient(c).Lock(deadline.Context(t), &lpb.LockRequest{Name: []byte(name)})
	if err == nil {
		_, err = lpb.NewLockClient(c).Unlock(deadline.Context(t), &lpb.UnlockRequest{Key: resp.Key})
	}
	return status.Convert(err).String()
}

// TestClusterWithTLS covers etcd/TL4 and etcd/TL6: three nodes that show each other certificates,
// which are renewed while they run, and one that has none of the right authority.
func TestClusterWithTLS(t *testing.T) {
	t.Parallel()
	ca := certificates.NewAuthority(t)
	server, peer, client := ca.Issue(t, "server", nil), ca.Issue(t, "peer", nil), ca.Issue(t, "client", nil)
	c := processes.Run(t, processes.Options{
		Binary: HawserBinary(t), Dir: t.TempDir(), ClientTLS: ca.Client(t, client), PeerTLS: true,
		Flags: []string{
			"--cert-file", server.Cert, "--key-file", server.Key, "--client-cert-auth", "--trusted-ca-file", ca.File,
			"--peer-cert-file", peer.Cert, "--peer-key-file", peer.Key, "--peer-client-cert-auth", "--peer-trusted-ca-file", ca.File,
		},
	})
	run := func(m *processes.Member, want string, args ...string) {
		t.Helper()
		files := []string{"--cacert", ca.File, "--cert", client.Cert, "--key", client.Key}
		out := newCtlAt(t, m.ClientURL()).run(t.Context(), ctlCommand{args: append(files, args...)})
		if out.exitCode != 0 || !strings.Contains(out.stdout, want) {
			t.Errorf("%s of %s: %+v, want %q", args, m.Name, out, want)
		}
	}
	for _, m := range c.Members {
		run(m, "OK", "put", "k", m.Name)
		for _, other := range c.Members {
			run(other, m.Name, "get", "k", "--print-value-only")
		}
	}
	run(c.Members[0], "is healthy", "endpoint", "health", "--cluster")
	run(c.Members[0], c.Members[1].PeerURL(), "member", "list")

	// The new connections of a member that comes back are made with the new files, on both ends.
	peer.Replace(t, ca.Issue(t, "peer", nil))
	server.Replace(t, ca.Issue(t, "server", nil))
	last := c.Members[2]
	last.Kill()
	if err := last.Start(); err != nil {
		t.Fatal(err)
	}
	if err := c.Await(deadline.Context(t), last); err != nil {
		t.Fatal(err)
	}
	run(last, "OK", "put", "k", "renewed")
	run(c.Members[0], "renewed", "get", "k", "--print-value-only")

	// A node without the right certificate is refused, and logged once. It takes part when its files are right.
	last.Kill()
	peer.Replace(t, certificates.NewAuthority(t).Issue(t, "peer", nil))
	if err := last.Start(); err != nil {
		t.Fatal(err)
	}
	const refused = "rejected connection on peer endpoint"
	again := time.NewTicker(10 * time.Millisecond)
	defer again.Stop()
	for !strings.Contains(c.Members[0].Log(1<<20), refused) {
		select {
		case <-again.C:
		case <-t.Context().Done():
			t.Fatal("nobody was refused")
		}
	}
	peer.Replace(t, ca.Issue(t, "peer", nil))
	if err := c.Await(deadline.Context(t), last); err != nil {
		t.Fatal(err)
	}
	reasons := map[string]int{}
	for line := range strings.Lines(c.Members[0].Log(1 << 20)) {
		if _, reason, ok := strings.Cut(line, `"error":`); ok && strings.Contains(line, refused) {
			reasons[reason]++
		}
	}
	for reason, times := range reasons {
		if times > 1 {
			t.Errorf("logged %d times: %s", times, reason)
		}
	}
}

// TestClusterWithGeneratedCertificates: they protect from who only listens.
func TestClusterWithGeneratedCertificates(t *testing.T) {
	t.Parallel()
	c := processes.Run(t, processes.Options{
		Binary: HawserBinary(t), Dir: t.TempDir(), ClientTLS: &tls.Config{InsecureSkipVerify: true}, PeerTLS: true,
		Flags: []string{"--auto-tls", "--peer-auto-tls"},
	})
	if _, err := c.Client(t).Put(deadline.Context(t), "k", "v"); err != nil {
		t.Fatal(err)
	}
}
