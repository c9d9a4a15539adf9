package crash

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/tests/support/history"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const smallKeys = 3 * page

// stoppedMember returns three nodes with data, of which the last is stopped. Its tables have small
// blocks, so that one block can lie within a Raft log or the revision index.
func stoppedMember(t *testing.T) (c *testcluster.Cluster, bad *testcluster.Node) {
	c = testcluster.StartCluster(t, 3, testcluster.Options{Tune: func(c *node.CoreConfig) {
		c.Engine.CacheBytes = 1 << 10
		c.Engine.Tune = func(o *pebble.Options) {
			for i := range o.Levels {
				o.Levels[i].BlockSize = 256
			}
		}
	}})
	bad = c.Nodes[2]
	fill(t, bad.Inside().ClientAddr(), smallKeys)
	cl := bad.Client()
	for range 40 {
		_, err := cl.Put(within(t), "z", strings.Repeat("v", 100))
		must(t, err)
	}
	must(t, defragment(t, bad))
	bad.Close()
	return c, bad
}

// defragment rewrites all tables of a node, so it fails if one has a corrupt block.
func defragment(t *testing.T, n *testcluster.Node) error {
	_, err := pb.NewMaintenanceClient(at(n.Inside().ClientAddr()).conn(t)).Defragment(within(t), &pb.DefragmentRequest{})
	return err
}

// flipBlock corrupts the block in the middle of the rows with a prefix, in the table that has most.
func flipBlock(t *testing.T, dir string, prefix []byte) {
	t.Helper()
	opts := mvcc.EngineOptions(vfs.Default)
	opts.EnsureDefaults()
	var (
		table     string
		end, most int
	)
	for _, name := range files(t, dir, "*.sst") {
		f, err := vfs.Default.Open(name)
		must(t, err)
		readable, err := sstable.NewSimpleReadable(f)
		must(t, err)
		r, err := sstable.NewReader(t.Context(), readable, opts.MakeReaderOptions())
		must(t, err)
		it, err := r.NewIter(sstable.NoTransforms, nil, nil, sstable.DebugHandlesBlobContext)
		must(t, err)
		var rows [][]byte
		for kv := it.SeekGE(prefix, 0); kv != nil && bytes.HasPrefix(kv.K.UserKey, prefix); kv = it.Next() {
			rows = append(rows, bytes.Clone(kv.K.UserKey))
		}
		if len(rows) > most {
			size, err := r.EstimateDiskUsage([]byte{0}, rows[len(rows)/2], sstable.NoReadEnv)
			must(t, err)
			table, end, most = name, int(size), len(rows)
		}
		must(t, errors.Join(it.Close(), r.Close()))
	}
	if most == 0 {
		t.Fatalf("no table has rows that begin with %x", prefix)
	}
	flipAt(t, table, int64(end-10))
}

// awaitHealthy waits until a node serves all ranges itself and no alarm is raised. Then it must
// have all keys, their history, and no corrupt block.
func awaitHealthy(t *testing.T, n *testcluster.Node) {
	t.Helper()
	core := n.Inside().Core()
	await(t, "the repair", func() bool {
		ids, outside := core.Damaged()
		return len(ids) == 0 && !outside && len(core.Alarms.Raised()) == 0 && !slices.ContainsFunc(core.Router.Directory().All(),
			func(d *rangepb.RangeDescriptor) bool {
				return len(d.Voters()) != 3 || !core.Keyspace.Ranges.IsHere(d.RangeId)
			})
	})
	cl := n.Client()
	if resp, err := cl.Get(within(t), "key", clientv3.WithPrefix(), clientv3.WithCountOnly()); err != nil || resp.Count != smallKeys {
		t.Errorf("count: %v, %v", resp, err)
	}
	watchAll(t, cl, smallKeys)
	put, err := cl.Put(within(t), "z", "last")
	must(t, err)
	_, err = cl.Compact(within(t), put.Header.Revision, clientv3.WithCompactPhysical())
	must(t, err)
	if left, err := history.Garbage(core.MVCC); err != nil || left != 0 {
		t.Errorf("a compaction leaves %d versions: %v", left, err)
	}
	if err := defragment(t, n); err != nil {
		t.Errorf("the corrupt block is still there: %v", err)
	}
	if ids, outside := core.Damaged(); len(ids) > 0 || outside {
		t.Errorf("after the repair, ranges %v are corrupt; other data: %t", ids, outside)
	}
}

// A replica that has lost log entries must not vote again. It returns under a new id.
func TestCorruptRaftLogIsReplaced(t *testing.T) {
	t.Parallel()
	c, bad := stoppedMember(t)
	replicaID := func() uint64 {
		return c.Nodes[0].Inside().Core().Router.Directory().ByID(1).ReplicaOn(bad.Inside().Core().NodeID).GetReplicaId()
	}
	flipBlock(t, bad.Dir(), durable.GroupKey(1, durable.KindLog))
	bad.Restart()
	_, err := bad.Client().Put(within(t), "z", "after")
	must(t, err)
	await(t, "a new replica", func() bool { return replicaID() > 3 })
	awaitHealthy(t, bad)
}

// Other nodes serve the history until the running node has rebuilt its index.
func TestCorruptRevisionIndexIsRebuilt(t *testing.T) {
	t.Parallel()
	_, bad := stoppedMember(t)
	flipBlock(t, bad.Dir(), []byte{durable.EventPrefix})
	bad.Restart()
	watchAll(t, bad.Client(), smallKeys)
	await(t, "the rebuild", bad.Inside().Core().Integrity.Index.Rebuilt)
	awaitHealthy(t, bad)
}

func TestCompactionResumesAfterTheIndexIsRebuilt(t *testing.T) {
	t.Parallel()
	_, bad := stoppedMember(t)
	flipBlock(t, bad.Dir(), []byte{durable.EventPrefix})
	bad.Restart()
	cl, core := bad.Client(), bad.Inside().Core()
	put, err := cl.Put(within(t), "z", "last")
	must(t, err)
	_, err = cl.Compact(within(t), put.Header.Revision)
	must(t, err)
	await(t, "the compaction", func() bool { return core.Compactor.Removed() >= put.Header.Revision && len(core.Alarms.Raised()) == 0 })
	left, err := history.Garbage(core.MVCC)
	if _, outside := core.Damaged(); err != nil || left != 0 || outside || !core.Integrity.Index.Rebuilt() {
		t.Errorf("%d versions are left; corrupt: %t; %v", left, outside, err)
	}
}

// A member has one replica id in the meta group for life, so it cannot forget its log.
func TestCorruptMetaLogStopsTheNode(t *testing.T) {
	t.Parallel()
	c, bad := stoppedMember(t)
	flipBlock(t, bad.Dir(), durable.GroupKey(durable.MetaGroupID, durable.KindLog))
	err := bad.TryRestart()
	if !errors.Is(err, engine.ErrDamaged) {
		t.Fatalf("start: %v", err)
	}
	for _, want := range []string{"meta group", "etcdctl member remove", "etcdctl member add"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the error does not say %q: %v", want, err)
		}
	}
	_, err = c.Nodes[0].Client().Put(within(t), "z", "after")
	must(t, err)
}
