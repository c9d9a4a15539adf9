package integration

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestOnlyAnImportChoosesVersions(t *testing.T) {
	t.Parallel()
	n, ctx, o := startWithAuth(t, testcluster.Options{FS: vfs.NewMem()}), t.Context(), outcome{t: t}
	n.permit(clientv3.PermReadWrite, "\x00", "\x00")
	a := n.addRiskyTenant("a", "/a/")
	txn, imported := importmark.Target{Prefix: []byte("/a/")}.Txn([]importmark.Change{{Key: []byte("k"), CreateRevision: 1, Version: 9}})
	txn = imported.Mark(txn)
	o.of(pb.NewKVClient(n.root.ActiveConnection()).Txn(ctx, txn)).is(errors.New("the import has ended"))
	o.of(pb.NewKVClient(n.as("u").ActiveConnection()).Txn(ctx, txn)).is(rpctypes.ErrPermissionDenied)
	for range 2 {
		must(t)(pb.NewKVClient(a.ActiveConnection()).Txn(ctx, txn))
	}
	if got, err := a.Get(ctx, "/a/k"); err != nil || got.Kvs[0].Version != 2 {
		t.Errorf("a tenant's own transaction has written %v, %v", got, err)
	}
}
