package crash

import (
	"bytes"
	"context"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// TestDamageOfOneReplica flips a byte of a table on one of three nodes. Whoever asks that
// node is answered all the same, by the replicas of the others: reads, writes, transactions,
// watches and hashes. The damaged replica does not lead, and the node shows the damage.
// Once the planner is on, the replica is rebuilt on the same node.
func TestDamageOfOneReplica(t *testing.T) {
	t.Parallel()
	const keys, ranges = 2000, 4
	c := testcluster.StartCluster(t, 3, testcluster.Options{
		Splits: []string{keyName(keys / 4), keyName(keys / 2), keyName(3 * keys / 4)},
		Tune:   func(c *node.CoreConfig) { c.Engine.CacheBytes = 1 << 10 }, // what is read comes from the disk
	})
	bad := c.Nodes[2]
	setPlanner := func(on bool) {
		admin := adminpb.NewAdminClient(c.Nodes[0].Client().ActiveConnection())
		_, err := admin.SetSettings(within(t), &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{Planner: &on}})
		must(t, err)
	}
	setPlanner(false)
	fill(t, bad.Inside().ClientAddr(), keys)
	if _, err := pb.NewMaintenanceClient(at(bad.Inside().ClientAddr()).conn(t)).Defragment(within(t), &pb.DefragmentRequest{}); err != nil {
		t.Fatal(err)
	}
	bad.Close()
	bad.Restart()
	value := valueOf(5 * keys / 8)
	flipValue(t, bad.Dir(), value)
	address := bad.Inside().ClientAddr()
	cl := bad.Client()

	ctx := within(t)
	live := cl.Watch(ctx, "key", clientv3.WithRange("kez"), clientv3.WithCreatedNotify())
	if resp := deadline.Receive(t, live); !resp.Created {
		t.Fatalf("created: %v", resp)
	}
	if n := readable(t, address, keys); n > 0 {
		t.Errorf("%d keys are not served", n)
	}
	// The value is in the Raft log, too, perhaps in one block with the log of another range.
	if ids, _ := bad.Inside().Core().Damaged(); len(ids) == 0 {
		t.Fatal("no range is damaged: the test shows nothing")
	}
	got, err := cl.Get(ctx, keyName(5*keys/8), clientv3.WithSerializable())
	if err != nil || len(got.Kvs) != 1 || !bytes.Equal(got.Kvs[0].Value, value) {
		t.Errorf("serializable get: %v", err)
	}
	watchAll(t, cl, keys)

	// Writes go on, and the watch that was there before has them.
	var last int64
	for i := range ranges {
		key := keyName(i*keys/ranges + keys/8)
		put, err := cl.Put(ctx, key, "new", clientv3.WithPrevKV())
		if err != nil || !bytes.Equal(put.PrevKv.Value, valueOf(i*keys/ranges+keys/8)) {
			t.Fatalf("put of %s: %v", key, err)
		}
		last = put.Header.Revision
	}
	txn, err := cl.Txn(ctx).Then(clientv3.OpPut(keyName(5*keys/8+1), "x"), clientv3.OpPut(keyName(1), "x")).Commit()
	if err != nil || txn.Header.Revision != last+1 {
		t.Fatalf("transaction: %v, %v", txn, err)
	}
	for seen := int64(0); seen < txn.Header.Revision; {
		resp, ok := deadline.ReceiveOK(t, live)
		if !ok || resp.Err() != nil {
			t.Fatalf("the watch ends at revision %d: %v", seen, resp.Err())
		}
		seen = resp.Events[len(resp.Events)-1].Kv.ModRevision
	}

	sums := make(map[uint32]bool)
	for _, n := range c.Nodes {
		h, err := pb.NewMaintenanceClient(at(n.Inside().ClientAddr()).conn(t)).HashKV(ctx, &pb.HashKVRequest{Revision: last})
		if err != nil {
			t.Fatalf("hash: %v", err)
		}
		sums[h.Hash] = true
	}
	if len(sums) != 1 {
		t.Errorf("the nodes have different hashes: %v", sums)
	}
	showsDamage(t, address, bad.Inside().Core().NodeID)
	list, err := adminpb.NewAdminClient(at(address).conn(t)).ListRanges(ctx, &adminpb.ListRangesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range list.Ranges {
		for _, led := range bad.Inside().Core().Ranges.Leads() {
			if r.Damaged && led.RangeId == r.Desc.RangeId {
				t.Errorf("the damaged replica leads range %d", led.RangeId)
			}
		}
	}
	// What a split gives to another range is no less damaged here.
	bad.Split(keyName(5*keys/8 + 2))
	if resp, err := cl.Get(within(t), "key", clientv3.WithRange("kez"), clientv3.WithCountOnly()); err != nil || resp.Count != keys {
		t.Errorf("count after a split: %v, %v", resp, err)
	}

	setPlanner(true)
	core := bad.Inside().Core()
	await(t, "the repair", func() bool {
		ids, outside := core.Damaged()
		return len(ids) == 0 && !outside && len(core.Alarms.Raised()) == 0 && !slices.ContainsFunc(core.Router.Directory().All(),
			func(d *rangepb.RangeDescriptor) bool {
				return len(d.Voters()) != 3 || !core.Keyspace.Ranges.IsHere(d.RangeId)
			})
	})
	// The node now reads its own tables again, and finds nothing wrong with them.
	watchAll(t, cl, keys)
	if ids, outside := core.Damaged(); len(ids) > 0 || outside {
		t.Errorf("after the repair, ranges %v are corrupt; other data: %t", ids, outside)
	}
}

// watchAll watches from the first revision on until all that fill wrote has come.
func watchAll(t *testing.T, cl *clientv3.Client, keys int) {
	t.Helper()
	ctx, cancel := context.WithCancel(within(t))
	defer cancel()
	next := 0
	for resp := range cl.Watch(ctx, "key", clientv3.WithRange("kez"), clientv3.WithRev(2)) {
		if resp.Err() != nil {
			t.Fatalf("after %d events the watch ends: %v", next, resp.Err())
		}
		for _, e := range resp.Events {
			if next < keys && (string(e.Kv.Key) != keyName(next) || !bytes.Equal(e.Kv.Value, valueOf(next))) {
				t.Fatalf("event %d is of %s at %d", next, e.Kv.Key, e.Kv.ModRevision)
			}
			next++
		}
		if next >= keys {
			return
		}
	}
	t.Fatalf("the watch ends after %d events", next)
}
