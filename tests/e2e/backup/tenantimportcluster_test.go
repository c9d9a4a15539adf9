package backup

import (
	"fmt"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// The proxy takes fewer operations than the import sends at first.
func TestTenantImportsAndBacksUpThroughAProxy(t *testing.T) {
	t.Parallel()
	transactions := 500
	if testing.Short() {
		transactions = 3
	}
	ctx, dir := t.Context(), t.TempDir()
	source := dial(t, startEtcd(t, etcdBinaries(t)[0], t.TempDir()).Endpoint, "")
	for i := range transactions {
		var puts []clientv3.Op
		for j := range 100 {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("%d/%d", j%(1+i%10), 100*i+j), "v"))
		}
		for range 1 + i%3 {
			commit(t, source, puts...)
		}
		must(source.Put(ctx, fmt.Sprint("session/", i), "v", clientv3.WithLease(must(source.Grant(ctx, leaseTTL))(t).ID)))(t)
	}
	cluster := startCluster(t, 3, testcluster.Options{Splits: []string{"/c/1", "/c/5"}, Configure: func(c *config.Config) { c.BcryptCost = 4 }})
	w := addTenants(t, cluster.Nodes[0])
	c := w.add("c")
	proxy := testcluster.StartProxy(t, testcluster.Options{Configure: func(c *config.Config) { c.MaxTxnOps = 64 }}, cluster.PeerURL(0))
	viaProxy := func(user string, args ...string) {
		run(t, compat.HawserBinary(t), append(args, "--endpoints", proxy.ClientAddr(), "--user", user+":"+user, "--dial-timeout=1m", "--command-timeout=1m")...)
	}
	viaProxy("root", "tenant", "import", "c", "--snapshot", save(t, source))
	wantSame(t, "the tenant", contentsOf(t, c), contentsOf(t, source))
	w.hawser("root", 0, "consistent", "range", "check")

	viaProxy("c", "backup", "create", dir)
	commit(t, c, clientv3.OpDelete("0/2", clientv3.WithRange("7")), clientv3.OpPut("later", "v"))
	commit(t, w.b, clientv3.OpPut("neighbour", "v"))
	viaProxy("c", "backup", "create", dir)
	point, h := find(t, dir, archive.Selector{}), newHawser(t, 1, 0)
	if h.restorePoint(point); len(point.Files) != 2 {
		t.Errorf("the backup has %d files", len(point.Files))
	}
	wantSame(t, "a cluster from its backup", contentsOf(t, h.start().Nodes[0].Client()), contentsOf(t, c))
}
