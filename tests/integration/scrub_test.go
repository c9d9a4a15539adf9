package integration

import (
	"fmt"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// frequentScrub is the default scrub with a short interval and small parts.
var frequentScrub = testcluster.Options{
	Configure: func(c *config.Config) { c.ScrubInterval = 200 * time.Millisecond },
	Tune:      func(c *node.CoreConfig) { c.ScrubPartBytes = 64 << 10 },
}

// miscount gives a node a wrong count, and returns a function that tells whether it is right again.
func miscount(t *testing.T, n *testcluster.Node) (right func() bool) {
	c := n.Client()
	for i := range 15 {
		var puts []clientv3.Op
		for j := range 100 {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("k3/%02d%02d", i, j), "v"))
		}
		must(t)(c.Txn(t.Context()).Then(puts...).Commit())
	}
	count := func() int64 {
		resp, err := c.Get(t.Context(), "", clientv3.WithPrefix(), clientv3.WithCountOnly())
		must(t)(nil, err)
		return resp.Count
	}
	want := count()
	testcluster.Wait(t, func() string { return "a count to damage" }, func() bool {
		done, err := n.Inside().Core().MVCC.DamageForTesting(mvcc.MismatchCounts, []byte("k3/1400"), 0)
		must(t)(nil, err)
		return done
	})
	return func() bool {
		return n.Inside().Core().Integrity.Mismatches.Count(mvcc.MismatchCounts) > 0 && count() == want
	}
}

// scrubbed reports whether the status says that all ranges have passed.
func (e *elastic) scrubbed() bool {
	list, err := e.admin().ListRanges(e.t.Context(), &adminpb.ListRangesRequest{})
	must(e.t)(nil, err)
	st, err := e.admin().ClusterStatus(e.t.Context(), &adminpb.ClusterStatusRequest{})
	must(e.t)(nil, err)
	return st.Scrub.GetOldestUnixMs() > 0 && st.Scrub.PendingReplicas == 0 &&
		!slices.ContainsFunc(list.Ranges, func(r *adminpb.RangeInfo) bool { return r.ScrubbedUnixMs == 0 })
}

func TestCheckRebuildsAWrongCount(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 3, testcluster.Options{Configure: func(c *config.Config) { c.ScrubInterval = config.Disabled }})
	right := miscount(t, e.Nodes[1])
	if e.scrubbed() {
		t.Error("ranges have passed without a check")
	}
	for _, first := range []bool{true, false} {
		for _, r := range e.check() {
			for _, x := range r.Replicas {
				wrong := first && r.RangeId == e.rangeOf("k3/").RangeId && x.NodeId == idOf(e.Nodes[1])
				if wrong != (x.Rebuilt > 0) || r.Outcome != adminpb.RangeCheck_OUTCOME_CONSISTENT {
					t.Fatalf("the check finds %v", r)
				}
			}
		}
	}
	if !right() || len(e.alarms()) > 0 {
		t.Errorf("the count is right: %t; alarms: %v", right(), e.alarms())
	}
	testcluster.Wait(t, func() string { return "the status" }, e.scrubbed)
}

func TestScrubRebuildsAWrongCountAndReplacesAWrongReplica(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 3, frequentScrub)
	testcluster.Wait(t, func() string { return "the right count" }, miscount(t, e.Nodes[1]))
	testcluster.Wait(t, func() string { return "the status" }, e.scrubbed)
	old := e.rangeOf("k5").ReplicaOn(idOf(e.Nodes[2])).ReplicaId
	diverge(t, e.Nodes[2], "k5-wrong")
	e.awaitRepair(e.Nodes[2], "k5-wrong", old)
	wantNoMismatch(t, e.Nodes[0])
}

func wantNoMismatch(t *testing.T, nodes ...*testcluster.Node) {
	t.Helper()
	for _, n := range nodes {
		for _, kind := range mvcc.MismatchKinds() {
			if found := n.Inside().Core().Integrity.Mismatches.Count(kind); found > 0 {
				t.Errorf("healthy node %x has %d mismatches of %s", idOf(n), found, kind)
			}
		}
	}
}

// A split finds the count wrong, and no scrub runs.
func TestDistrustedCountIsRebuilt(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 3, testcluster.Options{Configure: func(c *config.Config) { c.ScrubInterval = config.Disabled }})
	right := miscount(t, e.Nodes[1])
	must(t)(e.admin().SplitRange(t.Context(), &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte("k3/1401")}}))
	testcluster.Wait(t, func() string { return fmt.Sprint("the rebuild; found: ", right()) }, func() bool {
		return right() && len(e.Nodes[1].Inside().Core().MVCC.Scrubber.Distrusted()) == 0
	})
}

func TestScrubOfASingleNodeWakesNoRange(t *testing.T) {
	t.Parallel()
	opts := frequentScrub
	opts.Tune = func(c *node.CoreConfig) { c.Limits.IdleTicks = 3 }
	n := testcluster.Start(t, opts)
	testcluster.Wait(t, func() string { return "the right count" }, miscount(t, n))
	core := n.Inside().Core()
	testcluster.Wait(t, func() string { return "the range to quiesce" }, func() bool { return len(core.Ranges.Loaded()) == 0 })
	since := time.Now().UnixMilli()
	testcluster.Wait(t, func() string { return "a pass" }, func() bool {
		if ids := core.Ranges.Loaded(); len(ids) > 0 {
			t.Fatalf("ranges %v are awake", ids)
		}
		return core.Integrity.Scrub.Summary.Load().GetOldestUnixMs() > since
	})
}

func TestRescueDisarmsTheAlarm(t *testing.T) {
	t.Parallel()
	n := testcluster.Start(t, testcluster.Options{})
	must(t)(pb.NewMaintenanceClient(n.Client().ActiveConnection()).Alarm(t.Context(),
		&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: idOf(n), Alarm: pb.AlarmType_CORRUPT}))
	n.Inside().Core().Integrity.Mismatches.Note(mvcc.Mismatch{Kind: mvcc.MismatchDeletion, Inherited: true})
	n.Close()
	n.Restart()
	c := n.Client()
	testcluster.Wait(t, func() string { return "the end of the alarm" }, func() bool {
		resp, err := c.AlarmList(t.Context())
		return err == nil && len(resp.Alarms) == 0
	})
}
