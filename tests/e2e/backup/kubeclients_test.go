package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/tests/support/delay"
)

// kubeClients use the balancer of a kubeLoad, and handle what client-go handles by itself: conflicts, expired
// watches, and the status 429 of a server that refills its cache.
type kubeClients struct {
	kubeLoad
	updates, conflicts, deferrals atomic.Int64
}

// do makes a request at the nth server in turn. Its latency includes the repetitions.
func (k *kubeClients) do(n int, method, path, body string) (o kubeObject, code int, err error) {
	const attempts, retryAfter = 10, time.Second // client-go's, and the server's
	k.balancer.RLock()
	defer k.balancer.RUnlock()
	began, retries := time.Now(), time.Tick(retryAfter)
	var answer []byte
	for range attempts {
		if code, answer, err = k.serving[n%len(k.serving)].send(method, path, body); code != http.StatusTooManyRequests {
			break
		}
		k.deferrals.Add(1)
		<-retries
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.requests, k.slowest = k.requests+1, max(k.slowest, time.Since(began))
	if err != nil || code/100 != 2 {
		return o, code, fmt.Errorf("%s %s: status %d: %v %s", method, path, code, err, answer)
	}
	return o, code, json.Unmarshal(answer, &o)
}

// slowestOf waits for more updates, and returns the highest latency since its last call.
func (k *kubeClients) slowestOf(more int64) (slowest time.Duration) {
	k.t.Helper()
	awaitMore(k.t, k.updates.Load, more)
	k.mu.Lock()
	defer k.mu.Unlock()
	slowest, k.slowest = k.slowest.Round(time.Millisecond), 0
	return slowest
}

func (o kubeObject) revision() int64 {
	revision, _ := strconv.ParseInt(o.Metadata.ResourceVersion, 10, 64) // 0 fails every comparison
	return revision
}

// startWriter updates an object of its own at each server in turn. Now and then it lists that, creates an
// event, which has a lease, and replaces a second object.
func (k *kubeClients) startWriter(name string) (stop func()) {
	path := kubeConfigMaps + "/" + name
	last, _, err := k.do(0, http.MethodPost, kubeConfigMaps, configMap(name, "", "first"))
	check(k.t, err)
	return repeat(k.t, 100*time.Millisecond, func(_ context.Context, i int) error {
		value := fmt.Sprint(i)
		o, code, err := k.do(i, http.MethodPut, path, configMap(name, last.Metadata.ResourceVersion, value))
		if code == http.StatusConflict {
			k.conflicts.Add(1)
			value = last.Data["value"]
			o, _, err = k.do(i, http.MethodGet, path, "")
		}
		if err != nil || o.revision() < last.revision() || o.Data["value"] != value {
			return fmt.Errorf("%v has become %v: %v", last, o, err)
		}
		if last = o; code != http.StatusConflict {
			k.updates.Add(1)
		}
		switch second := fmt.Sprint(name, "-", i/5); i % 5 {
		case 0:
			if o, _, err = k.do(i+1, http.MethodGet, kubeConfigMaps+"?fieldSelector=metadata.name="+name, ""); err == nil && (len(o.Items) != 1 || o.Items[0].Data["value"] != value) {
				err = fmt.Errorf("a list after %v has %v", last, o.Items)
			}
		case 1:
			_, _, err = k.do(i, http.MethodPost, "/api/v1/namespaces/moved/events", fmt.Sprintf(`{"metadata": {"name": %q}, "involvedObject": {"namespace": "moved"}}`, second))
		case 2:
			_, _, err = k.do(i, http.MethodPost, kubeConfigMaps, configMap(second, "", "v"))
		case 3:
			if i%10 == 3 { // The others stay, so that a missed event shows at the end.
				_, _, err = k.do(i, http.MethodDelete, kubeConfigMaps+"/"+second, "")
			}
		}
		return err
	})
}

// informer caches the ConfigMaps as client-go's reflector does: it resumes each watch at its last event or
// bookmark, and lists only when that has expired.
type informer struct {
	clients *kubeClients
	server  int
	// version is empty while a list is needed.
	version string
	lists   atomic.Int64

	mu      sync.Mutex
	objects map[string]kubeObject
}

func (k *kubeClients) startInformer(server int) *informer {
	in := &informer{clients: k, server: server}
	repeat(k.t, 100*time.Millisecond, func(ctx context.Context, _ int) error {
		if in.version == "" {
			return in.list()
		}
		return in.watch(ctx)
	})
	return in
}

func (in *informer) list() error {
	list, _, err := in.clients.do(in.server, http.MethodGet, kubeConfigMaps, "")
	in.lists.Add(1)
	in.mu.Lock()
	defer in.mu.Unlock()
	in.version, in.objects = list.Metadata.ResourceVersion, map[string]kubeObject{}
	for _, o := range list.Items {
		in.objects[o.Metadata.Name] = o
	}
	return err
}

func (in *informer) watch(ctx context.Context) error {
	k := in.clients
	k.balancer.RLock()
	s := k.serving[in.server%len(k.serving)]
	request, _ := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+s.address+kubeConfigMaps+"?watch=1&allowWatchBookmarks=1&resourceVersion="+in.version, nil)
	request.Header.Set("Authorization", "Bearer "+kubeToken)
	response, err := s.client.Do(request)
	k.balancer.RUnlock()
	if err != nil {
		return err
	}
	defer response.Body.Close()
	code := response.StatusCode
	for events := json.NewDecoder(response.Body); code == http.StatusOK; {
		var e struct {
			Type   string
			Object struct {
				kubeObject
				Code int
			}
		}
		if events.Decode(&e) != nil {
			return nil
		}
		if e.Type == "ERROR" {
			code = e.Object.Code
		} else {
			in.apply(e.Type, e.Object.kubeObject)
		}
	}
	switch code {
	case http.StatusGone:
		in.version = ""
	case http.StatusTooManyRequests:
	default:
		return fmt.Errorf("the watch from %s got status %d", in.version, code)
	}
	return nil
}

func (in *informer) apply(event string, o kubeObject) {
	in.mu.Lock()
	defer in.mu.Unlock()
	switch in.version = o.Metadata.ResourceVersion; event {
	case "DELETED":
		delete(in.objects, o.Metadata.Name)
	case "ADDED", "MODIFIED":
		in.objects[o.Metadata.Name] = o
	}
}

// compare checks the cache against the store, resourceVersions included. A get bypasses the server's own cache.
func (in *informer) compare(count int64) error {
	in.mu.Lock()
	cached := maps.Clone(in.objects)
	in.mu.Unlock()
	if int64(len(cached)) != count {
		return fmt.Errorf("an informer has %d of %d objects", len(cached), count)
	}
	for _, name := range slices.Sorted(maps.Keys(cached)) {
		if stored, _, err := in.clients.do(in.server, http.MethodGet, kubeConfigMaps+"/"+name, ""); err != nil || fmt.Sprint(stored) != fmt.Sprint(cached[name]) {
			return fmt.Errorf("an informer has %v, and the store %v: %v", cached[name], stored, err)
		}
	}
	return nil
}

// startControllers runs the real deployment controller behind the balancer. It exits if it loses its leader election.
func (k *kubeClients) startControllers(binary string) {
	t, dir := k.t, k.t.TempDir()
	l := must(net.Listen("tcp", "127.0.0.1:0"))(t)
	t.Cleanup(func() { _ = l.Close() })
	go delay.Forward(t.Context(), l, func() (net.Conn, error) {
		k.balancer.RLock()
		defer k.balancer.RUnlock()
		return net.Dial("tcp", k.serving[0].address)
	}, 0)
	check(t, os.WriteFile(filepath.Join(dir, "config"), fmt.Appendf(nil, `{"apiVersion": "v1", "kind": "Config", "current-context": "c",
		"clusters": [{"name": "c", "cluster": {"server": "https://%s", "insecure-skip-tls-verify": true}}],
		"users": [{"name": "c", "user": {"token": %q}}], "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}]}`, l.Addr(), kubeToken), 0o600))
	cmd := exec.Command(binary, "--kubeconfig", "config", "--secure-port", "0", "--controllers", "deployment-controller")
	cmd.Dir, cmd.Env = dir, []string{}
	startProgram(t, cmd)
}

// scale waits for the controller to pass a number on to a ReplicaSet. It writes with the resourceVersion in its
// informer, so it cannot if that is outdated.
func (k *kubeClients) scale(replicas int) {
	k.t.Helper()
	const apps = "/apis/apps/v1/namespaces/moved/"
	method, path := http.MethodPut, apps+"deployments/d"
	if replicas == 1 {
		method, path = http.MethodPost, apps+"deployments"
	}
	_, _, err := k.do(0, method, path, fmt.Sprintf(`{"metadata": {"name": "d"}, "spec": {"replicas": %d, "selector": {"matchLabels": {"a": "b"}},
		"template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "none"}]}}}}`, replicas))
	check(k.t, err)
	eventually(k.t, func() error {
		sets, _, err := k.do(0, http.MethodGet, apps+"replicasets", "")
		if check(k.t, err); len(sets.Items) != 1 || sets.Items[0].Spec.Replicas != replicas {
			return fmt.Errorf("for %d replicas, the controller has made %v", replicas, sets.Items)
		}
		return nil
	})
}
