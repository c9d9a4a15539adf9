package crash

import (
	"crypto/tls"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/runbook"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// TestCertificateRecipe runs the commands and flags of docs/security.md on the loopback
// address. The client's certificate must open the client port and not the peer port.
func TestCertificateRecipe(t *testing.T) {
	t.Parallel()
	for _, program := range []string{"bash", "openssl"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip("the recipe needs", program)
		}
	}
	page, dir := runbook.Read(t, "security"), t.TempDir()
	block := func(with string) string { return page.Take(t, "security", with) }
	runbook.Output(t, runbook.Command(t.Context(), dir, strings.ReplaceAll(block("openssl req"), "10.0.0.1", "127.0.0.1")))
	var flags []string
	for _, word := range strings.Fields(strings.ReplaceAll(block("--peer-trusted-ca-file"), `\`, "")) {
		if !strings.HasPrefix(word, "--") {
			word = filepath.Join(dir, word)
		}
		flags = append(flags, word)
	}
	showing := func(name, ca string) *tls.Config {
		// This configuration shows its certificate whichever CAs the server asks for.
		config, err := transport.TLSInfo{
			CertFile: filepath.Join(dir, name+".crt"), KeyFile: filepath.Join(dir, name+".key"), TrustedCAFile: filepath.Join(dir, ca+".crt"),
		}.ClientConfig()
		if err != nil {
			t.Fatal(err)
		}
		return config
	}
	start := func() *processes.Member {
		return processes.Run(t, processes.Options{
			Binary: compat.HawserBinary(t), Dir: testcluster.Dir(t), Members: 2, Flags: flags,
			ClientTLS: showing("root", "ca"), PeerTLS: true,
		}).Members[0]
	}
	passesAsPeer := func(m *processes.Member, name string) bool {
		conn, err := grpc.NewClient("passthrough:///"+m.Peer, grpc.WithTransportCredentials(credentials.NewTLS(showing(name, "peer-ca"))))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_, err = placementpb.NewNodesClient(conn).Load(t.Context(), &placementpb.LoadRequest{})
		return status.Code(err) != codes.Unavailable
	}
	const warning = "client certificates pass on the peer port"

	m := start()
	for name, want := range map[string]bool{"n1-peer": true, "root": false, "n1": false} {
		if got := passesAsPeer(m, name); got != want {
			t.Errorf("%s.crt passes on the peer port: %t, want %t", name, got, want)
		}
	}
	if strings.Contains(m.Log(1<<20), warning) {
		t.Error("the recipe's configuration gets a warning")
	}

	// With both CAs trusted for peers the certificate passes, and the node says so.
	var both []byte
	for _, ca := range []string{"ca.crt", "peer-ca.crt"} {
		content, err := os.ReadFile(filepath.Join(dir, ca))
		if err != nil {
			t.Fatal(err)
		}
		both = append(both, content...)
	}
	if err := os.WriteFile(filepath.Join(dir, "peer-ca.crt"), both, 0o600); err != nil {
		t.Fatal(err)
	}
	if m := start(); !passesAsPeer(m, "root") || !strings.Contains(m.Log(1<<20), warning) {
		t.Error("with a shared CA the client certificate must pass, and the node must warn")
	}
}
