package integration

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/history"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// promptRemoval shortens the delay of GC thresholds.
func promptRemoval(c *node.CoreConfig) { c.Compactor.DelayTicks = 2 }

// overwrite puts a key several times, and returns the last revision.
func overwrite(t *testing.T, c *clientv3.Client, key string, times int) (revision int64) {
	t.Helper()
	for range times {
		revision = revisionOfPut(t, c, key)
	}
	return revision
}

func awaitRemoved(t *testing.T, n *testcluster.Node, key string, revision int64) {
	t.Helper()
	store := n.Inside().Core().MVCC
	testcluster.Wait(t, func() string { return fmt.Sprintf("the removal of %q up to %d: %v", key, revision, store.GC.Removed()) },
		func() bool { return store.GC.Removed().At([]byte(key)) >= revision })
}

// wantNoGarbage requires that a key's history below a revision has left the store.
func wantNoGarbage(t *testing.T, n *testcluster.Node, key string, revision int64) {
	t.Helper()
	store := n.Inside().Core().MVCC
	if garbage, err := history.Garbage(store); garbage > 0 || err != nil || store.GC.Thresholds().At([]byte(key)) != revision {
		t.Fatalf("after a compaction of %q at %d, the GC thresholds are %v, and %d versions below them are left: %v", key, revision, store.GC.Thresholds(), garbage, err)
	}
}

func TestATenantThatCompactsDoesNotFillTheDisk(t *testing.T) {
	t.Parallel()
	const quota = 48 * mib
	for _, physical := range []bool{false, true} {
		t.Run(fmt.Sprint("physical=", physical), func(t *testing.T) {
			n := startForTenants(t, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost, c.QuotaBackendBytes = 4, quota }})
			busy, idle, ctx := n.addTenant("busy", "/busy/"), n.addTenant("idle", "/idle/"), t.Context()
			first := revisionOfPut(t, idle, "k")
			overwrite(t, idle, "k", 2)
			value := string(testcluster.Incompressible(1_000_000))
			for i := range 3 * quota / len(value) {
				put, err := busy.Put(ctx, "k", value)
				if err != nil {
					t.Fatalf("put %d: %v", i, err)
				}
				if !physical {
					must(t)(busy.Compact(ctx, put.Header.Revision))
					continue
				}
				must(t)(busy.Compact(ctx, put.Header.Revision, clientv3.WithCompactPhysical()))
				wantNoGarbage(t, n.Node, "/busy/k", put.Header.Revision)
			}
			revisionOfPut(t, idle, "k")
			must(t)(idle.Get(ctx, "k", clientv3.WithRev(first)))
		})
	}
}

func TestALostRangeHoldsOnlyItsOwnGarbage(t *testing.T) {
	t.Parallel()
	e, holders, _ := startWithThreeReplicas(t)
	survivor := holders[2]
	if !e.rangeOf("b").HasVoterOn(idOf(survivor)) {
		e.move("b", holders[1], survivor)
	}
	// After the failover, the lost range has revisions that it can never resolve.
	testcluster.Wait(t, func() string { return "the sequencer to move" }, func() bool {
		if leader := e.Leader(); leader != nil && leader != holders[0] {
			_, _ = leader.Client().MoveLeader(bounded(t), idOf(holders[0])) // it is repeated
		}
		return e.Leader() == holders[0]
	})
	lost := e.rangeOf("a").RangeId
	overwrite(t, e.via, "a", 3)
	(&testcluster.Cluster{Nodes: holders[:2]}).Each((*testcluster.Node).Kill)
	e.awaitOutage(lost, "nodes-down")

	store := survivor.Inside().Core().MVCC
	for round := range 2 {
		revision := overwrite(t, e.via, "b", 20)
		must(t)(e.via.Compact(bounded(t), revision))
		if round == 0 {
			awaitRemoved(t, survivor, "b", revision)
		} else {
			must(t)(survivor.Client().Defragment(bounded(t), survivor.Inside().ClientAddr()))
		}
		wantNoGarbage(t, survivor, "b", revision)
	}
	if threshold := store.Floor([]byte("a"), []byte("b")); threshold != 0 {
		t.Errorf("the GC threshold of the lost range is %d", threshold)
	}
}

func TestARemovedTenantLeavesNoHistory(t *testing.T) {
	t.Parallel()
	n := startForTenants(t, testcluster.Options{FS: vfs.NewMem(), Tune: promptRemoval})
	o, ctx := outcome{t: t}, t.Context()
	outside := revisionOfPut(t, n.root, "/c")
	last := overwrite(t, n.addTenant("a", "/a/"), "k", 10)
	n.removeTenant("a", true)
	for range 2 {
		awaitRemoved(t, n.Node, "/a/k", last+1)
		o.of(n.root.Get(ctx, "/a/k", clientv3.WithRev(last))).is(rpctypes.ErrCompacted)
		o.of(n.root.Get(ctx, "/c", clientv3.WithRev(outside))).is(nil)
		// A server without a replica has no GC threshold, and relies on this copy.
		if floor := n.Inside().Core().Floors.Floor(nil, []byte("/a/"), []byte("/a0")); floor != last+1 {
			t.Errorf("the server's floor of the removed tenant is %d, want %d", floor, last+1)
		}
		if hash, err := n.root.HashKV(ctx, n.Inside().ClientAddr(), 0); err != nil || hash.CompactRevision != last+1 {
			t.Errorf("HashKV = %v, %v; want it compacted at %d", hash, err, last+1)
		}
		n.Close()
		n.Restart()
		n.root = n.as("root")
	}
}

// A node gets a range with two tenants by snapshot. Each keeps its own history there, watchers of both
// share the reads of it, and the replicas still compare equal.
func TestTenantsKeepTheirHistoryOnANewReplica(t *testing.T) {
	t.Parallel()
	e := &elastic{t: t, Cluster: testcluster.StartCluster(t, 4, testcluster.Options{
		Tune: promptRemoval, Configure: func(c *config.Config) { c.BcryptCost, c.Replicas = 4, 3 },
	})}
	n, ctx := &authNode{Node: e.Nodes[0], t: t}, t.Context()
	must(t)(n.Client().UserAdd(ctx, "root", "pw root"))
	must(t)(n.Client().UserGrantRole(ctx, "root", "root"))
	must(t)(n.Client().AuthEnable(ctx))
	n.root = n.as("root")
	e.via = n.root
	must(t)(e.admin().SetSettings(ctx, &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{Planner: new(false)}}))
	a, b := n.addTenant("a", "/a/"), n.addTenant("b", "/b/")
	first := revisionOfPut(t, b, "k")
	overwrite(t, b, "k", 4)
	floor := overwrite(t, a, "k", 10)
	must(t)(a.Compact(ctx, floor))
	holder, spare := e.holderAndSpare("/a/k")
	for _, n := range e.Nodes {
		awaitRemoved(t, n, "/a/k", floor)
	}
	e.move("/a/k", holder, spare)

	there := &authNode{Node: spare, t: t}
	root := there.as("root")
	watchCtx := clientv3.WithRequireLeader(ctx)
	old, recent := root.Watch(watchCtx, "/b/k", clientv3.WithRev(first)), root.Watch(watchCtx, "/a/k", clientv3.WithRev(floor))
	for watch, want := range map[clientv3.WatchChan]int{old: 5, recent: 1} {
		if r := deadline.Receive(t, watch); len(r.Events) != want {
			t.Errorf("a watcher got %d events, want %d: %v", len(r.Events), want, r.Err())
		}
	}
	must(t)(there.as("b").Get(ctx, "k", clientv3.WithRev(first), clientv3.WithSerializable()))
	for _, r := range e.check() {
		if r.Outcome != adminpb.RangeCheck_OUTCOME_CONSISTENT || r.Replicas[0].Versions != 6 {
			t.Errorf("the check finds %v, want 6 equal versions", r)
		}
	}
	var hashes []string
	for _, n := range e.Nodes {
		hash, err := root.HashKV(ctx, n.Inside().ClientAddr(), 0)
		must(t)(hash, err)
		hashes = append(hashes, fmt.Sprint(hash.Hash, "@", hash.CompactRevision))
	}
	if all := strings.Join(hashes, " "); strings.Count(all, hashes[0]) != len(hashes) {
		t.Errorf("the members' hashes are %s", all)
	}
}
