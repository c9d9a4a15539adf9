package backup

import (
	"errors"
	"fmt"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestConfigurationSurvivesRestoreRecoveryAndForce(t *testing.T) {
	t.Parallel()
	ctx, dir := t.Context(), t.TempDir()
	adminAt := func(n *testcluster.Node) adminpb.AdminClient {
		return adminpb.NewAdminClient(n.Client().ActiveConnection())
	}
	source := newHawser(t, 1, 0).start().Nodes[0]
	must(source.Client().Put(ctx, "/a/1", "v"))(t)
	must(source.Client().UserAdd(ctx, "alice", "alice"))(t)
	create(t, dir, source, online.First)
	// Nothing but the configuration changes before the increment.
	must(adminpb.NewQuotasClient(source.Client().ActiveConnection()).SetQuota(ctx, &adminpb.SetQuotaRequest{Prefix: []byte("/a/"), Keys: proto.Int64(1)}))(t)
	must(adminpb.NewQuotasClient(source.Client().ActiveConnection()).SetLimit(ctx, &adminpb.SetLimitRequest{Limit: &adminpb.Limit{User: "alice", Leases: proto.Int64(7)}}))(t)
	must(adminAt(source).SetSettings(ctx, &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{RangeMaxBytes: proto.Uint64(77 << 20)}}))(t)
	create(t, dir, source, "")

	wantKept := func(after string, n *testcluster.Node) {
		t.Helper()
		limits := must(adminpb.NewQuotasClient(n.Client().ActiveConnection()).ListLimits(ctx, &adminpb.ListLimitsRequest{}))(t).Limits
		settings := must(adminAt(n).GetSettings(ctx, &adminpb.GetSettingsRequest{}))(t).Settings
		_, err := n.Client().Put(ctx, "/a/2", "v")
		if len(limits) != 1 || limits[0].GetLeases() != 7 || settings.GetRangeMaxBytes() != 77<<20 || !errors.Is(err, rpctypes.ErrNoSpace) {
			t.Fatalf("after %s: limits %v, settings %v, and a put to the full prefix: %v", after, limits, settings, err)
		}
	}
	restored := newHawser(t, 3, 0)
	restored.restorePoint(find(t, dir, archive.Selector{}))
	for i, n := range restored.start().Nodes {
		wantKept(fmt.Sprint("a restore, on node ", i), n)
	}
	must(adminAt(restored.Nodes[0]).SetSettings(ctx, &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{MergeAfterMs: proto.Uint64(0)}}))(t)
	wantKept("a change of another setting", restored.Nodes[0])
	restored.Each(func(n *testcluster.Node) { n.Kill() })

	survivor, recovered := restored.Nodes[0], newHawser(t, 1, 0)
	plan := must(datadir.PlanRecovery(ctx, datadir.Local(survivor.Dir()), recovery.Options{}))(t)
	cfg := recovered.restoreConfig(0)
	must(plan.Apply(ctx, must(cfg.Target())(t)))(t)
	check(t, plan.Close())
	wantKept("a recovery", recovered.start().Nodes[0])
	recovered.Nodes[0].Close()
	wantKept("a restart", recovered.start().Nodes[0])

	survivor.Reconfigure(func(c *config.Config) { c.ForceNewCluster, c.ElectionTimeout = true, 5*c.HeartbeatInterval })
	survivor.Restart()
	wantKept("--force-new-cluster", survivor)
}
