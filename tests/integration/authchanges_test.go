package integration

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func withJWTs(t *testing.T) testcluster.Options {
	key := filepath.Join(t.TempDir(), "key")
	must(t)(nil, os.WriteFile(key, []byte("a secret that is long enough for HS256"), 0o600))
	return testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost, c.AuthToken = 4, "jwt,sign-method=HS256,ttl=1h,priv-key="+key }}
}

func TestJWTOutlivesTheChangesOfNeighbours(t *testing.T) {
	t.Parallel()
	n, ctx := startWithAuth(t, withJWTs(t)), t.Context()
	conn := n.Client().ActiveConnection()
	want := func(when string, token context.Context, wanted error) {
		t.Helper()
		if _, err := pb.NewKVClient(conn).Range(token, &pb.RangeRequest{Key: []byte("k")}); !errors.Is(err, wanted) {
			t.Errorf("%s: %v, want %v", when, err, wanted)
		}
	}
	ended := withToken(t, n.root)
	must(t)(n.root.RoleAdd(ctx, "other"))
	want("a change without tenants", ended, rpctypes.ErrGRPCAuthOldRevision)

	a := withToken(t, n.addTenant("a", "/a/"))
	root := withToken(t, n.root)
	stream, err := pb.NewWatchClient(conn).Watch(a)
	must(t)(stream, err)
	n.addTenant("b", "/b/")
	must(t)(n.root.UserChangePassword(ctx, "b", "new"))
	must(t)(n.tenants().SetTenant(ctx, &adminpb.SetTenantRequest{Name: "a", RetentionSeconds: 99}))
	n.removeTenant("b", true)
	must(t)(nil, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}}))
	if r, err := stream.Recv(); err != nil || r.Canceled {
		t.Errorf("a new watcher on an open stream: %v, %v", r, err)
	}
	want("a neighbour's changes", a, nil)
	want("root after a tenant's changes", root, nil)
	want("a token that had ended before the first tenant", ended, rpctypes.ErrGRPCAuthOldRevision)

	must(t)(n.root.UserChangePassword(ctx, "a", "pw a"))
	want("the user's own change", a, rpctypes.ErrGRPCAuthOldRevision)
	n.removeTenant("a", true)
	want("after the last tenant", root, rpctypes.ErrGRPCAuthOldRevision)
}

func TestChangesOfOthersRestartNoRequest(t *testing.T) {
	t.Parallel()
	n, ctx := startWithAuth(t, testcluster.Options{Splits: []string{"/a/m", "m"}}), t.Context()
	n.permit(clientv3.PermReadWrite, "a", "{")
	var clients sync.WaitGroup
	working, stop := context.WithCancel(ctx)
	for _, c := range []*clientv3.Client{n.addTenant("a", "/a/"), n.as("u"), n.as("root")} {
		for _, op := range []clientv3.Op{
			clientv3.OpPut("k", "v"), clientv3.OpGet("k"), clientv3.OpGet("k", clientv3.WithSerializable()),
			clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpPut("b", "v"), clientv3.OpPut("z", "v")}, nil),
		} {
			clients.Go(func() {
				for working.Err() == nil {
					if _, err := c.Do(ctx, op); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
	}
	for i := range 10 {
		name := fmt.Sprint("other", i)
		n.addTenant(name, "/"+name+"/")
		must(t)(n.root.RoleAdd(ctx, name))
		must(t)(n.root.RoleGrantPermission(ctx, name, "k", "", clientv3.PermissionType(clientv3.PermRead)))
		must(t)(n.root.UserDelete(ctx, name))
	}
	stop()
	clients.Wait()
	metrics := exchangeHTTP(t, "http://"+n.Inside().ClientAddr()+"/metrics", "")
	if !strings.Contains(metrics, "\nhawser_auth_rechecks_total 0\n") {
		t.Error("requests have begun again")
	}
}
