package helm

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/child"
)

const (
	apiServerURL = "https://127.0.0.1:6443"
	adminToken   = "test-token"
)

var errNotFound = errors.New("not found")

// controlPlane is Kubernetes' servers, with their data in a Hawser node.
type controlPlane struct {
	dir    string
	client *http.Client
}

func startControlPlane(t *testing.T) *controlPlane {
	c := &controlPlane{dir: t.TempDir()}
	authority := certificates.NewAuthority(t)
	pair := authority.Issue(t, "kube-apiserver", nil)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(authority.File))(t))
	c.client = &http.Client{Timeout: hangLimit, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true}}
	check(t, os.WriteFile(filepath.Join(c.dir, "tokens.csv"), []byte(adminToken+",admin,admin,system:masters\n"), 0o600))
	check(t, os.WriteFile(c.kubeconfig(), fmt.Appendf(nil, `{"apiVersion": "v1", "kind": "Config", "current-context": "test",
		"clusters": [{"name": "test", "cluster": {"server": %q, "certificate-authority": %q}}],
		"users": [{"name": "test", "user": {"token": %q}}],
		"contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}]}`, apiServerURL, authority.File, adminToken), 0o600))

	const store = "http://127.0.0.1:12379"
	c.start(t, os.Getenv("HAWSER_BINARY"), "--data-dir=store", "--listen-client-urls="+store, "--unsafe-no-fsync")
	c.start(t, "kube-apiserver", "--etcd-servers="+store, "--bind-address=127.0.0.1", "--advertise-address="+gateway, "--secure-port=6443",
		"--tls-cert-file="+pair.Cert, "--tls-private-key-file="+pair.Key, "--token-auth-file=tokens.csv", "--authorization-mode=RBAC",
		"--endpoint-reconciler-type=none", "--service-cluster-ip-range="+serviceRange, "--service-account-issuer=test",
		"--service-account-key-file="+pair.Cert, "--service-account-signing-key-file="+pair.Key,
		"--disable-admission-plugins=TaintNodesByCondition", "--feature-gates=PodTopologyLabelsAdmission=true")
	await(t, func() error { return c.call(http.MethodGet, "/readyz", nil, nil) })
	common := []string{"--kubeconfig=" + c.kubeconfig(), "--leader-elect=false", "--secure-port=0"}
	c.start(t, "kube-scheduler", common...)
	c.start(t, "kube-controller-manager", append(common, "--pvclaimbinder-sync-period=1s", "--controllers="+strings.Join([]string{
		"statefulset", "deployment", "replicaset", "job", "endpointslice", "disruption", "serviceaccount", "garbage-collector",
		"persistentvolume-binder", "persistentvolumeclaim-protection",
	}, "-controller,")+"-controller")...)
	return c
}

func (c *controlPlane) kubeconfig() string { return filepath.Join(c.dir, "kubeconfig") }

func (c *controlPlane) start(t *testing.T, program string, args ...string) {
	log := must(os.Create(filepath.Join(c.dir, filepath.Base(program)+".log")))(t)
	defer log.Close()
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env, cmd.Stderr = c.dir, []string{}, log
	process := must(child.SuperviseWith(cmd, child.Hooks{Cleanup: func(state *os.ProcessState, expected bool) {
		if !expected && t.Context().Err() == nil {
			t.Errorf("%s ended: %v\n%s", program, state, tail(log.Name()))
		}
	}}))(t)
	t.Cleanup(process.Kill)
}

// tail returns the end of a log.
func tail(path string) []byte {
	text, _ := os.ReadFile(path) // A missing log is an empty one.
	return text[max(0, len(text)-3000):]
}

// call sends a request to the API server. A PATCH is a merge patch.
func (c *controlPlane) call(method, path string, body, answer any) error {
	var sent []byte
	if body != nil {
		var err error
		if sent, err = json.Marshal(body); err != nil {
			return err
		}
	}
	request, err := http.NewRequest(method, apiServerURL+path, bytes.NewReader(sent))
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+adminToken)
	request.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	response, err := c.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	switch {
	case err != nil:
		return err
	case response.StatusCode == http.StatusNotFound:
		return fmt.Errorf("%s %s: %w", method, path, errNotFound)
	case response.StatusCode >= 300:
		return fmt.Errorf("%s %s: %s", method, path, text)
	case strings.Contains(strings.Join(response.Header.Values("Warning"), ""), "PodSecurity"):
		return fmt.Errorf("%s %s: %s", method, path, response.Header.Values("Warning"))
	case answer == nil:
		return nil
	}
	return json.Unmarshal(text, answer)
}

func items[T any](c *controlPlane, path string) ([]T, error) {
	var l list[T]
	err := c.call(http.MethodGet, path, nil, &l)
	return l.Items, err
}

// data returns the content of a ConfigMap or a Secret. A missing one that is optional is empty.
func (c *controlPlane) data(resource, namespace string, r reference) (map[string]string, error) {
	var err error
	path, text := metadata{Namespace: namespace, Name: r.Name}.path(resource), struct{ Data map[string]string }{map[string]string{}}
	if resource == "secrets" {
		var secret struct{ Data map[string][]byte }
		err = c.call(http.MethodGet, path, nil, &secret)
		for key, value := range secret.Data {
			text.Data[key] = string(value)
		}
	} else {
		err = c.call(http.MethodGet, path, nil, &text)
	}
	if r.Optional && errors.Is(err, errNotFound) {
		err = nil
	}
	return text.Data, err
}

// createNamespace creates one that admits only pods of the Restricted security standard.
func (c *controlPlane) createNamespace(t *testing.T, name string) {
	check(t, c.call(http.MethodPost, "/api/v1/namespaces", object{"metadata": object{"name": name, "labels": object{
		"pod-security.kubernetes.io/enforce": "restricted", "pod-security.kubernetes.io/warn": "restricted",
	}}}, nil))
}
