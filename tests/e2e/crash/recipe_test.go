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

// TestCertificateRecipe runs the flags of docs/security.md with the files of `hawser init`.
// The client's certificate must open the client port and not the peer port.
func TestCertificateRecipe(t *testing.T) {
	t.Parallel()
	page, cluster := runbook.Read(t, "security"), t.TempDir()
	runbook.Output(t, exec.Command(compat.HawserBinary(t), "init", cluster, "n1=127.0.0.1"))
	dir := filepath.Join(cluster, "n1")
	const root = "../operator/root"
	var flags []string
	for _, word := range strings.Fields(strings.ReplaceAll(page.Take(t, "security", "--peer-trusted-ca-file"), `\`, "")) {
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
			ClientTLS: showing(root, "ca"), PeerTLS: true,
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
	for name, want := range map[string]bool{"peer": true, root: false, "server": false} {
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
	if m := start(); !passesAsPeer(m, root) || !strings.Contains(m.Log(1<<20), warning) {
		t.Error("with a shared CA the client certificate must pass, and the node must warn")
	}
}
