package ui

import (
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func TestTenantsAndTheirMovesAreShown(t *testing.T) {
	cluster, ctx := startCluster(t, "--bcrypt-cost=4"), t.Context()
	c := cluster.Client(t, cluster.Members[0])
	must(t)(c.UserAdd(ctx, "root", "secret"))
	must(t)(c.UserGrantRole(ctx, "root", "root"))
	must(t)(c.AuthEnable(ctx))
	root, err := clientv3.New(clientv3.Config{Endpoints: c.Endpoints(), Username: "root", Password: "secret", Logger: zap.NewNop()})
	must(t)(nil, err)
	defer root.Close()
	change(t, func() error {
		_, err := adminpb.NewTenantsClient(root.ActiveConnection()).CreateTenant(ctx, &adminpb.CreateTenantRequest{Name: "team-a", Prefix: []byte(markup)})
		return err
	})
	p := newPage(t)
	p.open(cluster.Members[0])
	p.signIn("root", "secret")
	p.await(shows("#tenants .key", markup) + "&&" + shows("#tenants .body", "team-a"))

	source := startCluster(t)
	must(t)(source.Client(t, source.Members[0]).Put(ctx, "key", "value"))
	moves, from := adminpb.NewTenantMovesClient(root.ActiveConnection()), source.Members[0].ClientURL()
	change(t, func() error {
		_, err := moves.StartMove(ctx, &adminpb.MoveRequest{Name: "team-a", Start: &adminpb.StartFollowingRequest{Source: &adminpb.FollowSource{Endpoints: []string{from}}}})
		return err
	})
	p.await(shows("#moves .job", "move into tenant team-a") + "&&" + shows("#moves .job", from+" · 0 revisions") + "&& !" + shows("#jobs", "No jobs"))
	p.screenshot("tenant-move")
	must(t)(moves.PromoteMove(ctx, &adminpb.MoveRequest{Name: "team-a"}))
	p.await(shows("#jobs", "No jobs") + "&&" + shows("#events td", "The move into tenant team-a ended."))

	must(t)(adminpb.NewTenantDeparturesClient(root.ActiveConnection()).AllowMove(ctx, &adminpb.AllowMoveRequest{Name: "team-a"}))
	p.await(shows("#tenants .body", "team-a (may move out)") + "&&" + shows("#events td", "Tenant team-a may now move out."))
}
