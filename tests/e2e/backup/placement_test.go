package backup

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func placementOf(n *testcluster.Node) adminpb.AdminClient {
	return adminpb.NewAdminClient(n.Client().ActiveConnection())
}

// splitAsPlanner makes a boundary that no operator has asked for.
func splitAsPlanner(t *testing.T, n *testcluster.Node, key string) {
	t.Helper()
	c, done := n.Inside().Core(), make(chan error, 1)
	c.Router.StartSplit(c.Client.SplitAutomatically, []byte(key), func(_ *placementpb.SplitResult, err error) { done <- err })
	check(t, deadline.Receive(t, done))
}

// splitAsOperator makes a boundary, or pins one that exists.
func splitAsOperator(t *testing.T, n *testcluster.Node, key string) {
	t.Helper()
	_, err := placementOf(n).SplitRange(t.Context(), &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(key)}})
	if status.Code(err) != codes.AlreadyExists {
		check(t, err)
	}
}

// wantBoundaries compares the starts of the ranges. One that the planner must keep is followed by "!".
func wantBoundaries(t *testing.T, after string, n *testcluster.Node, want string) {
	t.Helper()
	var starts []string
	for _, r := range must(placementOf(n).ListRanges(t.Context(), &adminpb.ListRangesRequest{}))(t).Ranges[1:] {
		starts = append(starts, string(r.Desc.Start)+map[bool]string{false: "!"}[r.Desc.AutomaticStart])
	}
	if got := strings.Join(starts, " "); got != want {
		t.Fatalf("after %s, the boundaries are %q, want %q", after, got, want)
	}
}

// recoverAlone starts a cluster of one node from the directories of a stopped one.
func recoverAlone(t *testing.T, stopped *hawser) *testcluster.Node {
	t.Helper()
	var dirs []string
	for _, n := range stopped.Nodes {
		dirs = append(dirs, n.Dir())
	}
	recovered, plan := newHawser(t, 1, 0), must(datadir.PlanRecovery(t.Context(), datadir.Local(dirs...), recovery.Options{}))(t)
	cfg := recovered.restoreConfig(0)
	must(plan.Apply(t.Context(), must(cfg.Target())(t)))(t)
	check(t, plan.Close())
	return recovered.start().Nodes[0]
}

func TestManualBoundariesSurviveRestoreRecoveryAndForce(t *testing.T) {
	t.Parallel()
	ctx, dir := t.Context(), t.TempDir()
	source := newHawser(t, 1, 0).start().Nodes[0]
	must(placementOf(source).SetSettings(ctx, &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{MergeAfterMs: proto.Uint64(0)}}))(t)
	for _, key := range []string{"a", "c", "e", "g"} {
		must(source.Client().Put(ctx, key, "v"))(t)
	}
	splitAsOperator(t, source, "b")
	splitAsPlanner(t, source, "d")
	splitAsPlanner(t, source, "f")
	create(t, dir, source, online.First)
	splitAsOperator(t, source, "f") // Nothing but this pin changes before the increment.
	create(t, dir, source, "")

	point := find(t, dir, archive.Selector{})
	partial := must(backup.NewPartialRestore(ctx, point, func([]byte) bool { return true }, scratch.Space{Dir: t.TempDir()}, backup.RestoreOptions{}))(t)
	if check(t, partial.Close()); partial.Meta.Configuration != nil {
		t.Errorf("the restore of a prefix has %v", partial.Meta.Configuration)
	}

	wantKept := func(after string, n *testcluster.Node, boundaries string) {
		t.Helper()
		wantBoundaries(t, after, n, boundaries)
		if count := must(n.Client().Get(ctx, "b", clientv3.WithFromKey(), clientv3.WithCountOnly()))(t).Count; count != 3 {
			t.Fatalf("after %s, %d keys are counted", after, count)
		}
	}
	restored := newHawser(t, 3, 0)
	restored.restorePoint(point)
	for i, n := range restored.start().Nodes {
		wantKept(fmt.Sprint("a restore, on node ", i), n, "b! f!")
	}
	// The sequencer's node has every entry of the meta log.
	leader := must(restored.Nodes[0].Client().Status(ctx, address(restored.Nodes[0])))(t).Leader
	survivor := restored.Nodes[slices.IndexFunc(restored.Nodes, func(n *testcluster.Node) bool { return n.Inside().Core().NodeID == leader })]
	splitAsPlanner(t, survivor, "h")
	splitAsPlanner(t, survivor, "j")
	splitAsOperator(t, survivor, "j")
	wantBoundaries(t, "three splits", survivor, "b! f! h j")
	restored.Each(func(n *testcluster.Node) { n.Kill() })

	wantKept("a recovery", recoverAlone(t, restored), "b! f! j!")

	survivor.Reconfigure(func(c *config.Config) { c.ForceNewCluster, c.ElectionTimeout = true, 5*c.HeartbeatInterval })
	survivor.Restart()
	wantKept("--force-new-cluster", survivor, "b! f! j!")
}

func TestRulesSurviveOnNodesWithoutTheirLabels(t *testing.T) {
	t.Parallel()
	ctx, dir, east := t.Context(), t.TempDir(), []string{"zone=east"}
	source := startCluster(t, 3, testcluster.Options{Configure: func(c *config.Config) { c.Zone = "east" }}).Nodes[0]
	must(source.Client().Put(ctx, "/e/1", "v"))(t)
	create(t, dir, source, online.First)
	rules := []*adminpb.PlacementRule{{Name: "default", Replicas: 3, Leader: east}, {Name: "events", Prefix: []byte("/e/"), Replicas: 3, Require: east}}
	for _, rule := range rules {
		must(placementOf(source).SetRule(ctx, &adminpb.SetRuleRequest{Rule: rule}))(t)
	}
	create(t, dir, source, "")

	wantKept := func(after string, n *testcluster.Node) {
		t.Helper()
		wantBoundaries(t, after, n, "/e/ /e0")
		var got []*adminpb.RuleStatus
		testcluster.Wait(t, func() string { return fmt.Sprint("a broken rule after ", after, ": ", got) }, func() bool {
			got = must(placementOf(n).ListRules(ctx, &adminpb.ListRulesRequest{}))(t).Rules
			return len(got) == 2 && got[1].Broken != ""
		})
		if !slices.Equal(got[0].Rule.Leader, east) || !proto.Equal(got[1].Rule, rules[1]) {
			t.Fatalf("after %s, the rules are %v", after, got)
		}
		must(n.Client().Txn(ctx).Then(clientv3.OpPut("/a", after), clientv3.OpPut("/e/2", after)).Commit())(t)
	}
	restored := newHawser(t, 3, 0)
	restored.restorePoint(find(t, dir, archive.Selector{}))
	wantKept("a restore", restored.start().Nodes[0])
	restored.Each(func(n *testcluster.Node) { n.Kill() })
	wantKept("a recovery", recoverAlone(t, restored))
}
