package node

import (
	"crypto/tls"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/deadline"
)

func TestAWaitingNodeAnswersProbesButNoGRPCClient(t *testing.T) {
	ca := certificates.NewAuthority(t)
	server := ca.Issue(t, "server", nil)
	for name, c := range map[string]struct {
		scheme, trusted string
		client          *tls.Config
	}{
		"plain":               {"http", "", nil},
		"TLS":                 {"https", "", ca.Client(t)},
		"client certificates": {"https", ca.File, ca.Client(t, ca.Issue(t, "client", nil))},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Logger: zap.NewNop()}
			cfg.DataDir, cfg.ListenClientURLs = t.TempDir(), []url.URL{{Scheme: c.scheme, Host: "127.0.0.1:0"}}
			cfg.ClientTLS = transport.TLSInfo{CertFile: server.Cert, KeyFile: server.Key, TrustedCAFile: c.trusted}
			cfg.EnsureDefaults()
			l, err := openLobby(cfg, func() string { return "it waits" })
			if err != nil {
				t.Fatal(err)
			}
			defer l.close()
			address := l.listeners[0].Addr().String()

			for _, version := range []int{1, 2} {
				web := &http.Transport{TLSClientConfig: c.client.Clone(), Protocols: new(http.Protocols), DisableKeepAlives: true}
				web.Protocols.SetHTTP1(version == 1)
				web.Protocols.SetHTTP2(version == 2)
				web.Protocols.SetUnencryptedHTTP2(version == 2)
				resp, err := (&http.Client{Transport: web, Timeout: deadline.Limit}).Get(c.scheme + "://" + address + "/readyz")
				if err != nil {
					t.Errorf("HTTP/%d: %v", version, err)
					continue
				}
				body, _ := io.ReadAll(resp.Body)
				resp.Body.Close()
				if resp.ProtoMajor != version || resp.StatusCode != http.StatusServiceUnavailable || !strings.Contains(string(body), "it waits") {
					t.Errorf("HTTP/%d: %s %s: %s", version, resp.Proto, resp.Status, body)
				}
			}

			// A client sends its writes to every endpoint that is ready, and does not repeat them.
			protection := insecure.NewCredentials()
			if c.client != nil {
				protection = credentials.NewTLS(c.client)
			}
			conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(protection))
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			conn.Connect()
			for state := conn.GetState(); state != connectivity.TransientFailure; state = conn.GetState() {
				if state == connectivity.Ready || !conn.WaitForStateChange(deadline.Context(t), state) {
					t.Fatalf("a gRPC client is %s", state)
				}
			}
		})
	}
}
