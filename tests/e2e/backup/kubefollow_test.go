package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// kubeLoad writes through a pair of API servers, as if behind a load balancer, and watches them.
type kubeLoad struct {
	t *testing.T
	// balancer is held exclusively to take a server out.
	balancer sync.RWMutex
	serving  []*apiServer

	mu sync.Mutex
	// written and watched are the resourceVersions of changes.
	written, watched []string
	slowest          time.Duration
	// requests counts all but the watches.
	requests, watches int
}

func (l *kubeLoad) use(servers ...*apiServer) {
	l.balancer.Lock()
	defer l.balancer.Unlock()
	l.serving = servers
}

// send makes a request at the nth server in turn. A failure fails the test.
func (l *kubeLoad) send(n int, method, path, body string) (o kubeObject, ok bool) {
	l.balancer.RLock()
	began := time.Now()
	code, answer, err := l.serving[n%len(l.serving)].send(method, path, body)
	took := time.Since(began)
	l.balancer.RUnlock()
	if err != nil || code/100 != 2 || json.Unmarshal(answer, &o) != nil {
		l.t.Errorf("%s %s: status %d: %v %s", method, path, code, err, answer)
		return o, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.requests, l.slowest = l.requests+1, max(l.slowest, took)
	return o, true
}

// write updates an object of its own, and lists it at the other server. Each update needs the
// resourceVersion of the one before. Now and then it creates an event, which has a lease.
func (l *kubeLoad) write(name string, stop *atomic.Bool) {
	method, path, version := http.MethodPost, kubeConfigMaps, ""
	pace := time.NewTicker(100 * time.Millisecond)
	defer pace.Stop()
	for i := 0; !stop.Load(); i++ {
		o, ok := l.send(i, method, path, configMap(name, version, fmt.Sprint(i)))
		if !ok {
			return
		}
		method, path, version = http.MethodPut, kubeConfigMaps+"/"+name, o.Metadata.ResourceVersion
		l.mu.Lock()
		l.written = append(l.written, version)
		l.mu.Unlock()
		if i%5 == 0 {
			list, ok := l.send(i+1, http.MethodGet, kubeConfigMaps+"?fieldSelector=metadata.name="+name, "")
			if ok && (len(list.Items) != 1 || list.Items[0].Metadata.ResourceVersion != version) {
				l.t.Errorf("a list after the write of %s at %s: %v", name, version, list.Items)
			}
			l.send(i, http.MethodPost, "/api/v1/namespaces/moved/events",
				fmt.Sprintf(`{"metadata": {"name": "%s-%d"}, "involvedObject": {"namespace": "moved"}}`, name, i))
		}
		<-pace.C
	}
}

// watch resumes at the last event when its server restarts, as Kubernetes' clients do.
func (l *kubeLoad) watch(ctx context.Context, version string) {
	for ctx.Err() == nil {
		l.balancer.RLock()
		s := l.serving[0]
		request, _ := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+s.address+kubeConfigMaps+"?watch=1&resourceVersion="+version, nil)
		request.Header.Set("Authorization", "Bearer "+kubeToken)
		response, err := s.client.Do(request)
		l.balancer.RUnlock()
		if err != nil {
			if ctx.Err() == nil {
				l.t.Errorf("watch: %v", err)
			}
			return
		}
		defer response.Body.Close()
		l.mu.Lock()
		l.watches++
		l.mu.Unlock()
		for events := json.NewDecoder(response.Body); ; {
			var e struct {
				Type   string
				Object kubeObject
			}
			if events.Decode(&e) != nil {
				break
			}
			if e.Type != "ADDED" && e.Type != "MODIFIED" {
				l.t.Errorf("the watch from %s got status %d and an event of type %q", version, response.StatusCode, e.Type)
				return
			}
			version = e.Object.Metadata.ResourceVersion
			l.mu.Lock()
			l.watched = append(l.watched, version)
			l.mu.Unlock()
		}
	}
}

// await waits for more writes, and for the watch to see them. It returns the latency of the
// slowest request and the number of new watches since its last call.
func (l *kubeLoad) await(more int) (slowest time.Duration, watches int) {
	l.mu.Lock()
	want := len(l.written) + more
	l.mu.Unlock()
	testcluster.Wait(l.t, func() string { return fmt.Sprint(want, " watched writes") }, func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.t.Failed() || len(l.watched) >= want
	})
	if l.t.Failed() {
		l.t.FailNow()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	slowest, watches, l.slowest, l.watches = l.slowest.Round(time.Millisecond), l.watches, 0, 0
	return slowest, watches
}

// storedKeys describes all keys at a revision, or at the current one if that is 0.
func storedKeys(t *testing.T, endpoint string, revision int64) (keys []string, at int64) {
	all := must(dial(t, endpoint, "").Get(t.Context(), "", clientv3.WithPrefix(), clientv3.WithRev(revision)))(t)
	for _, kv := range all.Kvs {
		keys = append(keys, describe(kv))
	}
	return keys, all.Header.Revision
}

func clientAddresses(c *processes.Cluster) (addresses []string) {
	for _, m := range c.Members {
		addresses = append(addresses, m.Client)
	}
	return addresses
}

func TestKubernetesMovesWithoutDowntime(t *testing.T) {
	binary := os.Getenv("HAWSER_KUBE_APISERVER")
	if binary == "" {
		t.Skip("needs a kube-apiserver; run `make kube-follow`")
	}
	hawser := compat.HawserBinary(t)
	etcd := processes.Run(t, processes.Options{Binary: etcdtools.Server.Path(t), Dir: testcluster.Dir(t)})
	from, to := clientAddresses(etcd), clientAddresses(processes.Run(t, processes.Options{Binary: hawser, Dir: testcluster.Dir(t)}))
	pair := []*apiServer{newAPIServer(t, binary), newAPIServer(t, binary)}
	for _, s := range pair {
		s.flags = []string{"--etcd-compaction-interval", "10s"}
		s.start(from...)
	}
	pair[0].call(http.StatusCreated, http.MethodPost, "/api/v1/namespaces", `{"metadata": {"name": "moved"}}`)
	pair[0].call(http.StatusCreated, http.MethodPost, "/api/v1/namespaces/default/configmaps", configMap("untouched", "", "v"))
	untouched := []string{"/api/v1/namespaces", "/api/v1/namespaces/default/configmaps", "/apis/rbac.authorization.k8s.io/v1/clusterroles"}
	want := pair[0].list(untouched...)
	first := pair[0].call(http.StatusOK, http.MethodGet, kubeConfigMaps, "").Metadata.ResourceVersion

	load := &kubeLoad{t: t, serving: pair}
	ctx, cancel := context.WithCancel(t.Context())
	var writers, watcher sync.WaitGroup
	var stop atomic.Bool
	defer func() { stop.Store(true); cancel(); writers.Wait(); watcher.Wait() }()
	watcher.Go(func() { load.watch(ctx, first) })
	for i := range 4 {
		writers.Go(func() { load.write(fmt.Sprint("writer", i), &stop) })
	}
	load.await(40)

	run(t, hawser, "follow", "start", "--source", strings.Join(from, ","), "--forward", "--wait", "--endpoints", to[0])
	for i, s := range pair {
		load.use(pair[1-i])
		s.stop()
		s.start(to...)
		load.use(pair...)
		load.await(40)
	}
	load.await(200) // the second server has settled
	before, _ := load.await(100)
	t.Log(run(t, hawser, "follow", "promote", "--endpoints", to[0]))
	final, revision := storedKeys(t, from[0], 0)
	copied, _ := storedKeys(t, to[0], revision)
	wantSame(t, "at the promotion", copied, final)
	during, watches := load.await(40)
	t.Logf("the slowest request took %v before the promotion, and %v around it; %d keys are the same", before, during, len(final))
	if watches != 0 {
		t.Error("the promotion ended the watch")
	}
	for _, m := range etcd.Members {
		m.Kill()
	}
	load.await(200)

	stop.Store(true)
	writers.Wait()
	load.await(0)
	cancel()
	watcher.Wait()
	if !slices.Equal(slices.Sorted(slices.Values(load.watched)), slices.Sorted(slices.Values(load.written))) {
		t.Errorf("the watch saw %v\nof the writes %v", load.watched, load.written)
	}
	for _, s := range pair {
		wantSame(t, "on Hawser", s.list(untouched...), want)
	}
	t.Logf("%d requests succeeded, and %d updates were each watched once", load.requests, len(load.written))
}
