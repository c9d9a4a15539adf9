package integration

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/internal/tenancy/importmark"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestOnlyAnImportChoosesVersions(t *testing.T) {
	t.Parallel()
	n, ctx, o := startAtVersion(t, placementpb.Version5, testcluster.Options{FS: vfs.NewMem()}), t.Context(), outcome{t: t}
	n.permit(clientv3.PermReadWrite, "\x00", "\x00")
	a := n.addRiskyTenant("a", "/a/")
	txn := importmark.Target{Prefix: []byte("/a/")}.Txn([]importmark.Change{{Key: []byte("k"), CreateRevision: 1, Version: 9}})
	o.of(pb.NewKVClient(n.root.ActiveConnection()).Txn(ctx, txn)).is(errors.New("the import has ended"))
	o.of(pb.NewKVClient(n.as("u").ActiveConnection()).Txn(ctx, txn)).is(rpctypes.ErrPermissionDenied)
	for range 2 {
		must(t)(pb.NewKVClient(a.ActiveConnection()).Txn(ctx, txn))
	}
	if got, err := a.Get(ctx, "/a/k"); err != nil || got.Kvs[0].Version != 2 {
		t.Errorf("a tenant's own transaction has written %v, %v", got, err)
	}
}

// A server of an earlier release passes on any client's mark, as the router does here.
func TestImportMarkNeedsClusterVersion5(t *testing.T) {
	t.Parallel()
	for version, want := range map[placementpb.Version]int64{placementpb.Version4: 0, placementpb.Version5: 9} {
		n := startAtVersion(t, version, testcluster.Options{FS: vfs.NewMem(), Splits: []string{"m"}})
		for _, keys := range [][]string{{"a"}, {"b", "z"}} {
			var changes []importmark.Change
			for _, key := range keys {
				changes = append(changes, importmark.Change{Key: []byte(key), CreateRevision: 1, Version: 9})
			}
			_, err := n.Inside().Core().Router.Do(t.Context(), &mvcc.Request{Permit: placementpb.Unchecked, Txn: importmark.Target{Attempt: 1}.Txn(changes)})
			if (want == 0) != errors.Is(err, mvcc.ErrFutureRev) {
				t.Errorf("cluster version %d, keys %q: %v", version, keys, err)
			}
			if got, err := n.root.Get(t.Context(), keys[0]); err != nil || append(got.Kvs, nil)[0].GetVersion() != want {
				t.Errorf("cluster version %d, keys %q: %v, %v", version, keys, got, err)
			}
		}
	}
}
