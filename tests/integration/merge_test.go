package integration

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/host"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/history"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// beginMerge asks for the merge of the range at an index with the next one. The returned function
// repeats the request until the merge is done.
func beginMerge(t *testing.T, n *testcluster.Node, index int) (await func()) {
	t.Helper()
	admin := adminpb.NewAdminClient(n.Client().ActiveConnection())
	list, err := admin.ListRanges(t.Context(), &adminpb.ListRangesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	index %= len(list.Ranges) - 1
	request := &adminpb.MergeRangeRequest{RangeId: list.Ranges[index].Desc.RangeId, RightRangeId: list.Ranges[index+1].Desc.RangeId}
	var progress *adminpb.JobProgress
	until := func(states ...adminpb.JobProgress_State) {
		t.Helper()
		testcluster.Wait(t, func() string { return fmt.Sprintf("merge %v: %v, %v", request, progress, err) }, func() bool {
			progress, err = admin.MergeRange(t.Context(), request)
			return slices.Contains(states, progress.GetState())
		})
	}
	until(adminpb.JobProgress_STATE_RUNNING, adminpb.JobProgress_STATE_DONE)
	return func() { t.Helper(); until(adminpb.JobProgress_STATE_DONE) }
}

// Clients write, read, compact and watch through three nodes while ranges merge and leaders move.
func TestMergesUnderLoadKeepOneHistory(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	w := workload{ks: keyspace{ranges: 8, keysPerRange: 4}, clients: 9, requests: 50, watchers: 3, nodes: 3}
	for i := range 4 {
		w.faults = append(w.faults, func(_ *recorder, n *testcluster.Node) { beginMerge(t, n, 5*i)() })
	}
	rec := w.run(t)
	for _, o := range rec.run.Ops {
		if o.Outcome == history.Unknown {
			t.Errorf("an error though nothing failed: %v", o)
		}
	}
	rec.check(t)
}

// mergeData puts keys, and checks later that a node has all of them and their events.
type mergeData struct {
	t      *testing.T
	events []string
	live   map[string]bool
}

func (d *mergeData) put(c *clientv3.Client, key string, opts ...clientv3.OpOption) {
	d.t.Helper()
	if _, err := c.Put(d.t.Context(), key, "v", opts...); err != nil {
		d.t.Fatal(err)
	}
	d.events, d.live[key] = append(d.events, "PUT "+key), true
}

func (d *mergeData) check(n *testcluster.Node) {
	d.t.Helper()
	c := n.Client()
	if resp, err := c.Get(d.t.Context(), "k", clientv3.WithPrefix()); err != nil || len(resp.Kvs) != len(d.live) || int(resp.Count) != len(d.live) {
		d.t.Fatalf("want %d keys: %v, %v", len(d.live), resp, err)
	}
	var got []string
	for w := c.Watch(d.t.Context(), "k", clientv3.WithPrefix(), clientv3.WithRev(1)); len(got) < len(d.events); {
		resp, open := deadline.ReceiveOK(d.t, w)
		if !open || resp.Err() != nil {
			d.t.Fatalf("the watch ended after %q: %v", got, resp.Err())
		}
		for _, e := range resp.Events {
			got = append(got, fmt.Sprintf("%s %s", e.Type, e.Kv.Key))
		}
	}
	if !slices.Equal(got, d.events) {
		d.t.Fatalf("events %q, want %q", got, d.events)
	}
}

func wantLocalRanges(t *testing.T, n *testcluster.Node, ranges int) {
	t.Helper()
	var spans map[uint64]rangepb.Span
	testcluster.Wait(t, func() string { return fmt.Sprintf("%d local replicas, not %v", ranges, spans) }, func() bool {
		spans = n.Inside().Core().Ranges.Readers.Spans()
		return len(spans) == ranges
	})
}

func TestMergeKeepsHistoryAndLeasesOverARestart(t *testing.T) {
	t.Parallel()
	cluster := testcluster.StartCluster(t, 3, testcluster.Options{Splits: []string{"k3", "k6"}})
	c, d := cluster.Nodes[0].Client(), &mergeData{t: t, live: map[string]bool{}}
	var leases []clientv3.LeaseID
	for _, key := range []string{"k1", "k4"} { // one lease in each of the two ranges
		l, err := c.Grant(t.Context(), 600)
		if err != nil {
			t.Fatal(err)
		}
		leases = append(leases, l.ID)
		d.put(c, key, clientv3.WithLease(l.ID))
	}
	d.put(c, "k7")
	beginMerge(t, cluster.Nodes[1], 0)()
	d.put(c, "k5", clientv3.WithLease(leases[0]))
	for _, n := range cluster.Nodes {
		d.check(n)
		wantLocalRanges(t, n, 2)
	}

	cluster.Each((*testcluster.Node).Kill)
	cluster.Each((*testcluster.Node).Restart)
	c = cluster.Nodes[0].Client()
	for i, keys := range [][]string{{"k1", "k5"}, {"k4"}} {
		if _, err := c.Revoke(t.Context(), leases[i]); err != nil {
			t.Fatal(err)
		}
		for _, key := range keys {
			d.events = append(d.events, "DELETE "+key)
			delete(d.live, key)
		}
	}
	for _, n := range cluster.Nodes {
		d.check(n)
	}
}

// withheld drops the Raft messages of range 1 to one replica.
type withheld struct {
	node.Peers
	replica *atomic.Uint64
	// sent is called for each snapshot of the range that goes out.
	sent func()
}

func (w withheld) SendSnapshot(o *host.OutgoingSnapshot) {
	if o.Group == 1 && o.Replica == w.replica.Load() {
		go o.Done(errors.New("withheld"))
		return
	} else if o.Group == 1 {
		w.sent()
	}
	w.Peers.SendSnapshot(o)
}

func (w withheld) Send(group uint64, msgs []*raftpb.Message) {
	w.Peers.Send(group, slices.DeleteFunc(slices.Clone(msgs), func(m *raftpb.Message) bool { return group == 1 && m.GetTo() == w.replica.Load() }))
}

// A node answers the polls, but never receives the merge entry, and is then down for a while.
func TestNodeThatMissedAMergeCatchesUp(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	for name, test := range map[string]struct {
		snapshot bool
		splits   []string
	}{
		"from the log":                            {},
		"by a wider snapshot":                     {snapshot: true},
		"by a snapshot that ends between the two": {snapshot: true, splits: []string{"k7"}},
		"by a snapshot of the old span":           {snapshot: true, splits: []string{"k5"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var behind, snapshots atomic.Uint64
			cluster := testcluster.StartCluster(t, 3, testcluster.Options{Splits: []string{"k5"}, Tune: func(c *node.CoreConfig) {
				if test.snapshot {
					c.KeepEntries, c.MaxLogBytes = 1, 1
				}
				connect := c.Connect
				c.Connect = func(core *node.Core) (node.Peers, error) {
					p, err := connect(core)
					return withheld{p, &behind, func() { snapshots.Add(1) }}, err
				}
			}})
			first := cluster.Leader()
			away := cluster.Nodes[(slices.Index(cluster.Nodes, first)+1)%3]
			c, d := first.Client(), &mergeData{t: t, live: map[string]bool{}}
			d.put(c, "k1")
			d.put(c, "k8")
			d.check(away)
			var err error
			testcluster.Wait(t, func() string { return fmt.Sprint("a transfer: ", err) }, func() bool {
				_, err = adminpb.NewAdminClient(c.ActiveConnection()).TransferLeader(t.Context(), &adminpb.TransferLeaderRequest{RangeId: 1, NodeId: idOf(first)})
				return err == nil
			})
			behind.Store(away.Inside().Core().Ranges.Readers.Descriptor(1).ReplicaOn(idOf(away)).ReplicaId)
			beginMerge(t, first, 0)()
			if spans := away.Inside().Core().Ranges.Readers.Spans(); len(spans) != 2 {
				t.Fatalf("the node that lacks the merge has %v", spans)
			}
			away.Kill()
			first.Split(test.splits...)
			for i := range 40 {
				d.put(c, fmt.Sprintf("k%d/%d", i%10, i))
			}
			behind.Store(0)
			snapshots.Store(0)
			away.Restart()
			d.check(away)
			testcluster.Wait(t, func() string { return "the end of range 2" }, func() bool { return away.Inside().Core().Ranges.Readers.Descriptor(2) == nil })
			wantLocalRanges(t, away, 1+len(test.splits))
			if got := snapshots.Load() > 0; got != test.snapshot {
				t.Errorf("a snapshot was sent: %v", got)
			}
		})
	}
}
