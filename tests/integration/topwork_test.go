package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func (n *authNode) top(r *adminpb.TopRequest) *adminpb.TopResponse {
	n.t.Helper()
	r.WindowSeconds = 60
	resp, err := adminpb.NewAdminClient(n.root.ActiveConnection()).Top(n.t.Context(), r)
	must(n.t)(resp, err)
	return resp
}

// awaitFreshSample waits until the earlier writes are in the sample of a past second. In a second
// with thousands of writes, a few more may not be sampled at all.
func (n *authNode) awaitFreshSample() {
	n.t.Helper()
	admin := adminpb.NewAdminClient(n.root.ActiveConnection())
	testcluster.Wait(n.t, func() string { return "a second without writes" }, func() bool {
		recent, err := admin.Top(n.t.Context(), &adminpb.TopRequest{WindowSeconds: 1})
		must(n.t)(recent, err)
		return recent.Total.Writes == 0
	})
}

func TestTopRanksScansThatReturnLittleFirst(t *testing.T) {
	t.Parallel()
	n, ctx := startForTenants(t, testcluster.Options{FS: vfs.NewMem(), Splits: []string{"/s/5"}}), t.Context()
	scanner, getter := n.addTenant("scanner", "/s/"), n.addTenant("getter", "/g/")
	statisticsClient{tb: t, Client: n.root}.load(3000, 10, func(i int) string { return fmt.Sprint("/s/", i) })
	must(t)(n.root.Put(ctx, "/g/key", strings.Repeat("v", 100)))
	for range 100 {
		must(t)(getter.Get(ctx, "key"))
	}
	for range 30 {
		must(t)(scanner.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithMinModRev(1<<40)))
	}
	if _, err := getter.Get(ctx, "key", clientv3.WithRev(1<<40)); err == nil {
		t.Fatal("a future revision was read")
	}
	first := func(order adminpb.TopRequest_Order) string {
		for _, c := range n.top(&adminpb.TopRequest{Order: order}).Clients {
			if c.User != "root" {
				return c.User
			}
		}
		return ""
	}
	if byWork, byTotal := first(adminpb.TopRequest_ORDER_WORK), first(adminpb.TopRequest_ORDER_TOTAL); byWork != "scanner" || byTotal != "getter" {
		t.Errorf("%s is first by work, and %s by operations", byWork, byTotal)
	}
	if reads := n.top(&adminpb.TopRequest{}).Calls.Reads; reads.P50Ms <= 0 || len(reads.Errors) != 1 || reads.Errors["OutOfRange"] == 0 {
		t.Errorf("reads: %v", reads)
	}
}

func TestTopCountsTheKeysThatAWriteCompares(t *testing.T) {
	t.Parallel()
	n, ctx := startForTenants(t, testcluster.Options{FS: vfs.NewMem()}), t.Context()
	comparer, putter := n.addTenant("comparer", "/c/"), n.addTenant("putter", "/p/")
	statisticsClient{tb: t, Client: n.root}.load(10_000, 10, func(i int) string { return fmt.Sprint("/c/k", i) })
	n.awaitFreshSample()
	unchanged := clientv3.Compare(clientv3.ModRevision("k"), "<", 1<<40).WithPrefix()
	for range 20 {
		must(t)(comparer.Txn(ctx).Then(clientv3.OpTxn([]clientv3.Cmp{unchanged}, []clientv3.Op{clientv3.OpPut("x", "")}, nil)).Commit())
		for range 2 {
			must(t)(putter.Put(ctx, "x", ""))
		}
	}
	clients := n.top(&adminpb.TopRequest{Order: adminpb.TopRequest_ORDER_WORK}).Clients
	clients = slices.DeleteFunc(clients, func(c *adminpb.TopEntry) bool { return c.User == "root" })
	if len(clients) != 2 || clients[0].User != "comparer" {
		t.Errorf("by work: %v", clients)
	}
}

func TestATenantsTrafficCountsUnderItsStoredKeys(t *testing.T) {
	t.Parallel()
	n, ctx := startForTenants(t, testcluster.Options{FS: vfs.NewMem()}), t.Context()
	a := n.addTenant("a", "/a/")
	events := a.Watch(ctx, "/k/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	deadline.Receive(t, events)
	statisticsClient{tb: t, Client: a}.load(5000, 0, func(i int) string { return fmt.Sprint("/k/", i) })
	must(t)(a.Get(ctx, "/k/1"))
	must(t)(a.Delete(ctx, "/k/", clientv3.WithPrefix())) // Its events are sent in packed form.
	must(t)(a.Grant(ctx, 60))
	for seen := 0; seen < 10_000; {
		seen += len(deadline.Receive(t, events).Events)
	}
	top := n.top(&adminpb.TopRequest{Depth: 1, Order: adminpb.TopRequest_ORDER_WORK})
	if len(top.Prefixes) != 1 || string(top.Prefixes[0].Key) != "/a/" || len(top.Clients) != 1 || top.Clients[0].User != "a" {
		t.Fatalf("prefixes %v, clients %v", top.Prefixes, top.Clients)
	}
	if got := top.Prefixes[0].Traffic; got.WatchEvents < 1.4*got.Writes || got.Reads == 0 || got.ScannedKeys == 0 || top.Clients[0].Traffic.LeaseCalls == 0 {
		t.Errorf("the prefix has %v, the client %v", got, top.Clients[0])
	}
}
