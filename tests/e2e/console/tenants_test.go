package console

import (
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// startWithATenant returns a node that exports the metrics of a tenant, and of a move into another.
func startWithATenant(t *testing.T) *testcluster.Node {
	n := testcluster.Start(t, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost = 4 }})
	testcluster.Wait(t, func() string { return "the first cut" }, func() bool { return n.Inside().Core().Version.Known() })
	ctx, c := t.Context(), n.Client()
	must(t)(c.UserAdd(ctx, "alice", "secret"))
	must(t)(c.UserAdd(ctx, "root", "secret"))
	must(t)(c.UserGrantRole(ctx, "root", "root"))
	must(t)(c.AuthEnable(ctx))
	as := func(user string) *clientv3.Client {
		c, err := clientv3.New(clientv3.Config{Endpoints: []string{n.Inside().ClientAddr()}, Username: user, Password: "secret", Logger: zap.NewNop(), Context: ctx})
		must(t)(c, err)
		t.Cleanup(func() { c.Close() })
		return c
	}
	must(t)(adminpb.NewTenantsClient(as("root").ActiveConnection()).CreateTenant(ctx, &adminpb.CreateTenantRequest{Name: "a", Prefix: []byte("/a/"), Users: []string{"alice"}}))
	must(t)(as("alice").Put(ctx, "key", "value"))
	root, source := as("root").ActiveConnection(), testcluster.StartCluster(t, 1, testcluster.Options{}).Nodes[0]
	must(t)(adminpb.NewTenantsClient(root).CreateTenant(ctx, &adminpb.CreateTenantRequest{Name: "b", Prefix: []byte("/b/")}))
	must(t)(adminpb.NewTenantMovesClient(root).StartMove(ctx, &adminpb.MoveRequest{
		Name: "b", Start: &adminpb.StartFollowingRequest{Source: &adminpb.FollowSource{Endpoints: []string{source.Inside().ClientAddr()}}},
	}))
	return n
}
