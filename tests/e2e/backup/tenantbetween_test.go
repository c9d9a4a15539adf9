package backup

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/tests/support/deadline"
)

// The tenant moves twice, so that its second source is one that was moved in.
func TestTenantMovesBetweenSharedClusters(t *testing.T) {
	if testing.Short() {
		t.Skip("it runs six servers; run `make tenant-moves`")
	}
	ctx, from, to := t.Context(), startShippedSite(t, nil), startShippedSite(t, nil)
	defer from.addBusyNeighbour()()
	defer to.addBusyNeighbour()()
	from.addTenant("app")
	to.addTenant("app")
	var current atomic.Pointer[clientv3.Client]
	current.Store(from.as("app"))
	const lease = -42
	must(pb.NewLeaseClient(current.Load().ActiveConnection()).LeaseGrant(ctx, leaseGrant(lease)))(t)
	must(current.Load().Put(ctx, "leased", "v", clientv3.WithLease(lease)))(t)

	var version atomic.Int64
	var revision int64
	defer repeat(t, 20*time.Millisecond, func(ctx context.Context, _ int) error {
		c := current.Load()
		_, renewErr := c.KeepAliveOnce(ctx, lease)
		got, getErr := c.Get(ctx, "leased")
		put, err := c.Txn(ctx).If(clientv3.Compare(clientv3.Version("counter"), "=", version.Load())).Then(clientv3.OpPut("counter", "v")).Commit()
		if err := errors.Join(renewErr, getErr, err); err != nil {
			return err
		}
		if got.Count != 1 || got.Kvs[0].Lease != lease || !put.Succeeded || got.Header.Revision < revision || put.Header.Revision <= got.Header.Revision {
			return fmt.Errorf("after version %d at revision %d: %v and %v", version.Load(), revision, got, put)
		}
		revision = put.Header.Revision
		version.Add(1)
		return nil
	})()

	for range 2 {
		awaitMore(t, version.Load, 20)
		from.hawser("tenant", "allow-move", "app")
		to.hawser("tenant", "follow", "app", "--source", from.endpoints(), "--source-user", "app:app", "--forward", "--wait")
		left := current.Swap(to.as("app"))
		first := must(current.Load().Get(ctx, "counter"))(t)
		watch := current.Load().Watch(ctx, "counter", clientv3.WithRev(first.Header.Revision+1))
		awaitMore(t, version.Load, 20)
		t.Log("requests were held for", to.promote("tenant", "promote", "app"))
		if _, err := left.Put(ctx, "counter", "lost"); !errors.Is(err, followwire.ErrFenced) {
			t.Errorf("a write to the tenant that has moved: %v", err)
		}
		awaitMore(t, version.Load, 20)
		for seen, last := first.Kvs[0].Version, version.Load(); seen < last; {
			r := deadline.Receive(t, watch)
			if len(r.Events) == 0 {
				t.Fatalf("the watch ended after version %d: %v", seen, r.Err())
			}
			for _, e := range r.Events {
				if seen++; e.Kv.Version != seen {
					t.Fatalf("the watch got %v in place of version %d", e, seen)
				}
			}
		}
		from.hawser("tenant", "remove", "app", "--delete-keys")
		from.hawser("tenant", "create", "app", "--prefix", "/app/", "--users", "app")
		from, to = to, from
	}
	awaitMore(t, version.Load, 20)
}
