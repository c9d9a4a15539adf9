package helm

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

const (
	chart = "../../../packaging/helm/hawser"
	// The release "db" has objects with this prefix.
	releaseName, prefix = "db", "db-hawser"
	memberPods          = "/pods?labelSelector=app.kubernetes.io/component=member"
)

// runHelm returns Helm's standard output. Its error has the standard error.
func runHelm(t *testing.T, kubeconfig string, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, "helm", args...)
	var stderr bytes.Buffer
	cmd.Env, cmd.Stderr = []string{"HOME=" + t.TempDir(), "KUBECONFIG=" + kubeconfig}, &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("helm %s: %w\n%s%s", strings.Join(args, " "), err, out, &stderr)
	}
	return out, err
}

// release is the chart in a namespace of its own.
type release struct {
	t         *testing.T
	cluster   *cluster
	namespace string
	// values are those of every install and upgrade.
	values []string
}

func newRelease(t *testing.T, c *cluster, namespace string, values ...string) *release {
	c.createNamespace(t, namespace)
	r := &release{t: t, cluster: c, namespace: namespace, values: append(values,
		"preStopSeconds=1", "probes.startup.periodSeconds=1", "probes.readiness.periodSeconds=1", "hooks.timeoutSeconds=120",
		"extraArgs={--bcrypt-cost=4}")}
	t.Cleanup(func() {
		logs := must(filepath.Glob(filepath.Join(c.files, namespace, "*", "log")))(t)
		for _, path := range logs {
			if bytes.Contains(must(os.ReadFile(path))(t), []byte(probeFailure)) {
				t.Errorf("%s: %s", path, probeFailure)
			}
		}
		for _, path := range logs[max(0, len(logs)-12):] {
			if t.Failed() {
				t.Logf("%s:\n%s", filepath.Base(filepath.Dir(path)), tail(path))
			}
		}
	})
	return r
}

// step logs what the test does next.
func (r *release) step(what string) {
	r.t.Helper()
	r.t.Log(time.Now().Format(time.TimeOnly), what)
}

func (r *release) helm(args ...string) error {
	_, err := runHelm(r.t, r.cluster.kubeconfig(), append(args, "--namespace", r.namespace)...)
	return err
}

// tryUpgrade installs or upgrades, with some more values for this once.
func (r *release) tryUpgrade(values ...string) error {
	// The API server validates too, and Helm takes seconds to load the schemas.
	return r.helm("upgrade", "--install", "--disable-openapi-validation", releaseName, chart, "--set", strings.Join(slices.Concat(r.values, values), ","))
}

// upgrade changes values for good.
func (r *release) upgrade(values ...string) {
	r.t.Helper()
	r.values = append(r.values, values...)
	check(r.t, r.tryUpgrade())
}

func (r *release) uninstall() {
	check(r.t, r.helm("uninstall", releaseName))
	await(r.t, func() error {
		if left := must(items[pod](r.cluster.controlPlane, r.path("/pods")))(r.t); len(left) > 0 {
			return fmt.Errorf("pod %s is left", left[0].Metadata.Name)
		}
		return nil
	})
}

// wantInHookLog reads the log of the last hook, or with 2 that of the one before.
func (r *release) wantInHookLog(fromEnd int, text string) {
	r.t.Helper()
	logs := must(filepath.Glob(filepath.Join(r.cluster.files, r.namespace, "*-hook-*", "log")))(r.t)
	if log := tail(logs[len(logs)-fromEnd]); !bytes.Contains(log, []byte(text)) {
		r.t.Fatalf("the hook's log lacks %q:\n%s", text, log)
	}
}

func (r *release) path(rest string) string { return "/api/v1/namespaces/" + r.namespace + rest }

func (r *release) secret(suffix string) map[string]string {
	return must(r.cluster.data("secrets", r.namespace, reference{Name: prefix + suffix, Optional: true}))(r.t)
}

func (r *release) createSecret(name string, data object) {
	check(r.t, r.cluster.call(http.MethodPost, r.path("/secrets"), object{"metadata": object{"name": name}, "stringData": data}, nil))
}

func (r *release) pods() []pod {
	return must(items[pod](r.cluster.controlPlane, r.path(memberPods)))(r.t)
}

// processes identifies the running process of each member pod.
func (r *release) processes() (ids []string) {
	for _, p := range r.pods() {
		ids = append(ids, fmt.Sprint(p.Metadata.UID, " ", p.Status.ContainerStatuses[0].RestartCount))
	}
	return ids
}

// crash kills the processes of some pods at once, and deletes the pods.
func (r *release) crash(pods ...pod) {
	r.cluster.mu.Lock()
	for _, p := range pods {
		r.cluster.pods[p.Metadata.UID].kill()
	}
	r.cluster.mu.Unlock()
	for _, p := range pods {
		check(r.t, r.cluster.call(http.MethodDelete, p.Metadata.path("pods"), object{"gracePeriodSeconds": 0}, nil))
	}
}

// hold keeps the next pod of a name from starting, until it is called with no name.
func (r *release) hold(name string) {
	r.cluster.mu.Lock()
	defer r.cluster.mu.Unlock()
	r.cluster.held = r.path("/pods/" + name)
}

// isolateNext keeps the next pod of a name from reaching the others. The returned function waits until
// that pod has answered several readiness probes, calls meanwhile, and ends the isolation.
func (r *release) isolateNext(name string) func(meanwhile func()) {
	c := r.cluster
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isolated = r.path("/pods/" + name)
	return func(meanwhile func()) {
		var isolated *podRunner
		await(r.t, func() error {
			c.mu.Lock()
			defer c.mu.Unlock()
			for _, p := range c.pods {
				if p.isolated && p.probes.Load() >= 3 {
					isolated, c.isolated = p, ""
					return nil
				}
			}
			return errors.New(name + " has not been probed")
		})
		meanwhile()
		check(r.t, isolated.link.cutPods("delete"))
	}
}

// awaitRestart waits until a member's container has ended and been started again.
func (r *release) awaitRestart(ordinal int) {
	await(r.t, func() error {
		for _, p := range r.pods() {
			if s := p.Status.ContainerStatuses; p.Metadata.Name == fmt.Sprint(prefix, "-", ordinal) && len(s) > 0 && s[0].RestartCount > 0 {
				return nil
			}
		}
		return fmt.Errorf("pod %d has not failed", ordinal)
	})
}

func (r *release) deleteClaim(ordinal int) {
	check(r.t, r.cluster.call(http.MethodDelete, r.path(fmt.Sprintf("/persistentvolumeclaims/data-%s-%d", prefix, ordinal)), nil, nil))
}

// awaitPods waits until there are so many member pods, all ready and of the current template. It
// returns the most that were unready at once.
func (r *release) awaitPods(want int) (mostUnready int) {
	r.t.Helper()
	await(r.t, func() error {
		var set struct {
			Metadata struct{ Generation int }
			Status   struct {
				ObservedGeneration int
				UpdateRevision     string
			}
		}
		check(r.t, r.cluster.call(http.MethodGet, "/apis/apps/v1/namespaces/"+r.namespace+"/statefulsets/"+prefix, nil, &set))
		pods, ready, updated := r.pods(), 0, 0
		for _, p := range pods {
			if p.ready() {
				ready++
			}
			if p.Metadata.Labels["controller-revision-hash"] == set.Status.UpdateRevision && set.Status.ObservedGeneration == set.Metadata.Generation {
				updated++
			}
		}
		if mostUnready = max(mostUnready, want-ready); len(pods) != want || ready != want || updated != want {
			return fmt.Errorf("%d pods, %d ready, %d updated; want %d", len(pods), ready, updated, want)
		}
		return nil
	})
	return mostUnready
}

// config is what a client gets from the release's Secrets. host is relative to the namespace.
func (r *release) config(host string) clientv3.Config {
	cfg := clientv3.Config{
		Endpoints: []string{fmt.Sprintf("%s.%s.svc.%s:2379", host, r.namespace, clusterDomain)}, DialTimeout: 10 * time.Second, Logger: zap.NewNop(),
	}
	if files := r.secret("-root-tls"); len(files) > 0 {
		certificate := must(tls.X509KeyPair([]byte(files["tls.crt"]), []byte(files["tls.key"])))(r.t)
		cfg.TLS = &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{certificate}}
		cfg.TLS.RootCAs.AppendCertsFromPEM([]byte(files["ca.crt"]))
	}
	if password := r.secret("-root")["password"]; password != "" {
		cfg.Username, cfg.Password = "root", password
	}
	return cfg
}

// withClient makes one attempt on a new connection.
func withClient(ctx context.Context, cfg clientv3.Config, do func(context.Context, *clientv3.Client) error) error {
	ctx, cancel := context.WithTimeout(ctx, cfg.DialTimeout)
	defer cancel()
	cfg.Context = ctx
	client, err := clientv3.New(cfg)
	if err != nil {
		return err
	}
	defer client.Close()
	return do(ctx, client)
}

func (r *release) do(host string, do func(context.Context, *clientv3.Client) error) {
	r.t.Helper()
	await(r.t, func() error { return withClient(r.t.Context(), r.config(host), do) })
}

func (r *release) status() (status *adminpb.ClusterStatusResponse) {
	r.t.Helper()
	r.do(prefix, func(ctx context.Context, c *clientv3.Client) (err error) {
		if status, err = adminpb.NewAdminClient(c.ActiveConnection()).ClusterStatus(ctx, &adminpb.ClusterStatusRequest{}); err == nil && !status.Quorum {
			err = errors.New("no quorum")
		}
		return err
	})
	return status
}

// awaitMembers waits until so many pods, and nothing else, are working voters. It returns their IDs.
func (r *release) awaitMembers(want int) (ids []uint64) {
	r.t.Helper()
	await(r.t, func() error {
		r.awaitPods(want)
		nodes, pods := r.status().Nodes, r.pods()
		ids = nil
		for _, p := range pods {
			for _, n := range nodes {
				if n.Name == p.Metadata.Name && n.Role == "voter" && n.Alive && !n.CatchingUp && !n.Draining {
					ids = append(ids, n.NodeId)
				}
			}
		}
		if len(nodes) != want || len(ids) != want {
			return fmt.Errorf("want %d working voters, have %v", want, nodes)
		}
		return nil
	})
	return ids
}
