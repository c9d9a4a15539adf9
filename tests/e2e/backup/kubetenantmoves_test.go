package backup

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestKubernetesMovesThroughATenant(t *testing.T) {
	binary := os.Getenv("HAWSER_KUBE_APISERVER")
	if binary == "" {
		t.Skip("needs a kube-apiserver, and a kube-controller-manager beside it; run `make kube-tenant-moves`")
	}
	etcd := processes.Run(t, processes.Options{Binary: etcdtools.Server.Path(t), Dir: testcluster.Dir(t)})
	pair := []*apiServer{newAPIServer(t, binary), newAPIServer(t, binary)}
	for _, s := range pair {
		s.flags = []string{"--etcd-compaction-interval", "10s"}
		s.start(clientAddresses(etcd)...)
	}
	pair[0].call(http.StatusCreated, http.MethodPost, "/api/v1/namespaces", `{"metadata": {"name": "moved"}}`)
	ca := certificates.NewAuthority(t)
	shared, login := startShippedSite(t, ca), ca.Issue(t, "kube", nil)
	shared.addTenant("kube")
	for _, s := range pair {
		s.flags = append(s.flags, "--etcd-cafile", ca.File, "--etcd-certfile", login.Cert, "--etcd-keyfile", login.Key)
	}

	clients := &kubeClients{kubeLoad: kubeLoad{t: t, serving: pair}}
	clients.startControllers(filepath.Join(filepath.Dir(binary), "kube-controller-manager"))
	clients.scale(1)
	informers := []*informer{clients.startInformer(0), clients.startInformer(1)}
	writers, stopNeighbour := []func(){clients.startWriter("a"), clients.startWriter("b")}, shared.addBusyNeighbour()

	// move restarts each server on a site, promotes that, and stops the old store.
	move := func(from *processes.Cluster, to *shippedSite, promote ...string) {
		for i, s := range pair {
			clients.use(pair[1-i])
			s.stop()
			s.start(to.urls...)
			clients.use(pair...)
			clients.slowestOf(40)
		}
		before, conflicts, deferrals := clients.slowestOf(60), clients.conflicts.Load(), clients.deferrals.Load()
		lists := informers[0].lists.Load() + informers[1].lists.Load()
		held := to.promote(promote...)
		t.Logf("%s held requests for %v; the slowest took %v before it and %v around it, with %d conflicts and %d of status 429", strings.Join(promote, " "),
			held, before, clients.slowestOf(100), clients.conflicts.Load()-conflicts, clients.deferrals.Load()-deferrals)
		if clients.deferrals.Load() != deferrals || informers[0].lists.Load()+informers[1].lists.Load() != lists {
			t.Errorf("%s has made a server refill its cache, or an informer list again", promote)
		}
		if from == shared.Cluster {
			stopNeighbour()
		}
		for _, m := range from.Members {
			m.Kill()
		}
		clients.slowestOf(20)
	}

	shared.hawser("tenant", "follow", "kube", "--source", strings.Join(clientAddresses(etcd), ","), "--forward", "--wait")
	move(etcd, shared, "tenant", "promote", "kube")
	stopNeighbour()
	lists := informers[0].lists.Load() + informers[1].lists.Load()
	shared.restartBetweenRequests(clients)
	stopNeighbour = shared.startNeighbour()
	clients.slowestOf(40)
	if informers[0].lists.Load()+informers[1].lists.Load() != lists {
		t.Error("a restart after the move has made an informer list again")
	}
	clients.scale(2)

	own, conflicts := startShippedSite(t, ca), clients.conflicts.Load()
	own.addAdministrator("kube")
	shared.hawser("tenant", "allow-move", "kube")
	own.hawser("follow", "start", "--source", shared.endpoints(), "--source-cacert", ca.File, "--source-cert", login.Cert, "--source-key", login.Key, "--forward", "--wait")
	move(shared.Cluster, own, "follow", "promote")
	if clients.scale(3); clients.conflicts.Load() != conflicts {
		t.Error("the move out has changed a resourceVersion")
	}

	for _, stop := range writers {
		stop()
	}
	stored := must(own.root.Get(t.Context(), "/registry/configmaps/moved/", clientv3.WithPrefix(), clientv3.WithCountOnly()))(t).Count
	for _, in := range informers {
		eventually(t, func() error { return in.compare(stored) })
		t.Logf("an informer has all %d objects after %d lists", stored, in.lists.Load())
	}
	t.Logf("%d updates succeeded", clients.updates.Load())
}

// restartBetweenRequests kills and starts the members while watches stay open. A write in flight would be ambiguous.
func (s *shippedSite) restartBetweenRequests(clients *kubeClients) {
	clients.balancer.Lock()
	defer clients.balancer.Unlock()
	for _, m := range s.Members {
		m.Kill()
		check(s.t, m.Start())
	}
	eventually(s.t, func() error {
		_, err := s.root.Get(s.t.Context(), "any")
		return err
	})
}
