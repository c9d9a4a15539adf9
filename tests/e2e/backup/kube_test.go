package backup

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const (
	kubeToken      = "test-token"
	kubeConfigMaps = "/api/v1/namespaces/moved/configmaps"
)

// apiServer runs a kube-apiserver on one store after another.
type apiServer struct {
	t                    testing.TB
	binary, dir, address string
	client               *http.Client
	stop                 func()
	pid                  int
	// flags are added to those that every server has.
	flags []string
	// accept, unless empty, is the Accept header of requests.
	accept string
}

func newAPIServer(t testing.TB, binary string) *apiServer {
	s := &apiServer{t: t, binary: binary, dir: t.TempDir(), address: ports.Loopback(t)}
	key := must(x509.MarshalECPrivateKey(must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)))(t)
	check(t, os.WriteFile(filepath.Join(s.dir, "accounts.key"), pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: key}), 0o600))
	check(t, os.WriteFile(filepath.Join(s.dir, "tokens.csv"), []byte(kubeToken+",admin,admin,system:masters\n"), 0o600))
	return s
}

func (s *apiServer) start(endpoints ...string) {
	t := s.t
	host, port, err := net.SplitHostPort(s.address)
	check(t, err)
	log := must(os.Create(filepath.Join(s.dir, "log")))(t)
	defer log.Close()
	servers := strings.Join(endpoints, ",")
	if !strings.Contains(servers, "://") {
		servers = "http://" + strings.Join(endpoints, ",http://")
	}
	cmd := exec.Command(s.binary, "--etcd-servers", servers,
		"--bind-address", host, "--advertise-address", host, "--secure-port", port, "--permit-address-sharing", "--cert-dir", ".",
		"--endpoint-reconciler-type", "none", "--service-cluster-ip-range", "10.0.0.0/24",
		"--token-auth-file", "tokens.csv", "--authorization-mode", "RBAC", "--service-account-issuer", "test",
		"--service-account-key-file", "accounts.key", "--service-account-signing-key-file", "accounts.key")
	cmd.Args = append(cmd.Args, s.flags...)
	cmd.Dir, cmd.Env, cmd.Stderr = s.dir, []string{}, log
	process := must(child.Supervise(cmd))(t)
	s.stop, s.pid = process.Kill, process.Pid()
	t.Cleanup(s.stop)
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	for poll := time.Tick(200 * time.Millisecond); !s.isReady(); {
		select {
		case <-poll:
		case <-ctx.Done():
			s.stop()
		case <-process.Exited():
			text := must(os.ReadFile(log.Name()))(t)
			t.Fatalf("kube-apiserver did not become ready:\n%s", text[max(0, len(text)-4000):])
		}
	}
}

func (s *apiServer) isReady() bool {
	certificate, _ := os.ReadFile(filepath.Join(s.dir, "apiserver.crt")) // It appears during the first start.
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(certificate)
	s.client = &http.Client{Timeout: hangLimit, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}}
	code, _, _ := s.send(http.MethodGet, "/readyz", "")
	return code == http.StatusOK
}

func (s *apiServer) send(method, path, body string) (code int, answer []byte, err error) {
	request := must(http.NewRequestWithContext(s.t.Context(), method, "https://"+s.address+path, strings.NewReader(body)))(s.t)
	request.Header.Set("Authorization", "Bearer "+kubeToken)
	request.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	if s.accept != "" {
		request.Header.Set("Accept", s.accept)
	}
	response, err := s.client.Do(request)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	answer, err = io.ReadAll(response.Body)
	return response.StatusCode, answer, err
}

type kubeObject struct {
	Metadata struct{ Name, UID, ResourceVersion string }
	Data     map[string]string
	Spec     struct{ Replicas int }
	Items    []kubeObject
}

func (s *apiServer) call(wantCode int, method, path, body string) (o kubeObject) {
	s.t.Helper()
	code, answer, err := s.send(method, path, body)
	if err != nil || code != wantCode {
		s.t.Fatalf("%s %s: status %d, want %d: %v %s", method, path, code, wantCode, err, answer)
	}
	check(s.t, json.Unmarshal(answer, &o))
	return o
}

// list describes the objects of collections, with their resourceVersions.
func (s *apiServer) list(paths ...string) (facts []string) {
	for _, path := range paths {
		for _, o := range s.call(http.StatusOK, http.MethodGet, path, "").Items {
			facts = append(facts, fmt.Sprint(path, o.Metadata, o.Data))
		}
	}
	return facts
}

func configMap(name, resourceVersion, value string) string {
	return fmt.Sprintf(`{"metadata": {"name": %q, "resourceVersion": %q}, "data": {"value": %q}}`, name, resourceVersion, value)
}

func TestKubernetesMovesInAndOut(t *testing.T) {
	binary := os.Getenv("HAWSER_KUBE_APISERVER")
	if binary == "" {
		t.Skip("needs a kube-apiserver; run `make kube-migration`")
	}
	etcd, s := startEtcd(t, etcdtools.Server.Path(t), testcluster.Dir(t)), newAPIServer(t, binary)
	s.start(etcd.Endpoint)
	s.call(http.StatusCreated, http.MethodPost, "/api/v1/namespaces", `{"metadata": {"name": "moved"}}`)
	version := s.call(http.StatusCreated, http.MethodPost, kubeConfigMaps, configMap("shared", "", "first")).Metadata.ResourceVersion
	collections := []string{kubeConfigMaps, "/api/v1/namespaces", "/api/v1/services", "/apis/rbac.authorization.k8s.io/v1/clusterroles"}
	// write uses the resourceVersion from the store before, and adds a past state to the collections.
	write := func(store string) {
		for i := range 50 {
			s.call(http.StatusCreated, http.MethodPost, kubeConfigMaps, configMap(fmt.Sprint(store, i), "", store))
		}
		stale := configMap("shared", version, store)
		version = s.call(http.StatusOK, http.MethodPut, kubeConfigMaps+"/shared", stale).Metadata.ResourceVersion
		s.call(http.StatusConflict, http.MethodPut, kubeConfigMaps+"/shared", stale)
		s.call(http.StatusOK, http.MethodDelete, kubeConfigMaps+"/"+store+"0", "")
		collections = append(collections, kubeConfigMaps+"?resourceVersionMatch=Exact&resourceVersion="+version)
	}
	write("etcd")
	want := s.list(collections...)
	s.stop()
	snapshot := save(t, dial(t, etcd.Endpoint, ""))
	etcd.Stop()

	hawser := compat.HawserBinary(t)
	cluster := processes.Run(t, processes.Options{Binary: hawser, Dir: testcluster.Dir(t)})
	var initial, endpoints []string
	for _, m := range cluster.Members {
		m.Kill() // Only its addresses are needed.
		initial, endpoints = append(initial, m.Name+"="+m.PeerURL()), append(endpoints, m.Client)
	}
	for _, m := range cluster.Members {
		m.Flags = []string{"--data-dir", filepath.Join(testcluster.Dir(t), "restored")}
		run(t, hawser, append([]string{"snapshot", "restore", snapshot, "--name", m.Name,
			"--initial-cluster", strings.Join(initial, ","), "--initial-advertise-peer-urls", m.PeerURL()}, m.Flags...)...)
		check(t, m.Start())
	}
	check(t, cluster.Await(t.Context(), cluster.Members...))
	run(t, hawser, "range", "split", "/registry/configmaps/moved/etcd3", "/registry/namespaces/", "--endpoints", endpoints[0])
	s.start(endpoints...)
	wantSame(t, "on Hawser", s.list(collections...), want)
	write("hawser")
	want = s.list(collections...)
	s.stop()

	s.start(restoreEtcd(t, save(t, dial(t, endpoints[1], ""))).Endpoint)
	wantSame(t, "back on etcd", s.list(collections...), want)
	write("back")
	t.Logf("%d listed objects kept their resourceVersion", len(want))
}
