package backup

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const accounts, openingBalance = 40, 100

func account(i int) string { return fmt.Sprintf("/account/%02d", i) }

func transfer(ctx context.Context, c *clientv3.Client, from, to int) error {
	_, err := concurrency.NewSTM(c, func(s concurrency.STM) error {
		for key, change := range map[string]int{account(from): -1, account(to): +1} {
			balance, err := strconv.Atoi(s.Get(key))
			if err != nil {
				return err
			}
			s.Put(key, strconv.Itoa(balance+change))
		}
		return nil
	}, concurrency.WithAbortContext(ctx), concurrency.WithIsolation(concurrency.RepeatableReads))
	return err
}

// Two of the five nodes have no replicas, so their snapshots come from other nodes.
func TestSnapshotsDuringTransfersSplitsAndCompactions(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	t.Parallel()
	cluster := startCluster(t, 5, testcluster.Options{
		Splits: []string{account(10), account(20), account(30)}, Configure: func(c *config.Config) { c.Replicas = 3 },
	})
	c := cluster.Nodes[0].Client()
	for i := range accounts {
		must(c.Put(t.Context(), account(i), strconv.Itoa(openingBalance)))(t)
	}
	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	defer load.Wait()
	defer stop()
	// Requests of the load may fail. The test waits for enough that succeed.
	var transfers, compactions atomic.Int64
	for seed := range uint64(3) {
		load.Go(func() {
			for random := rand.New(rand.NewPCG(seed, 0)); ctx.Err() == nil; {
				from := random.IntN(accounts)
				if transfer(ctx, c, from, (from+10+random.IntN(20))%accounts) == nil {
					transfers.Add(1)
				}
			}
		})
	}
	load.Go(func() {
		for next := 1; ctx.Err() == nil; next++ {
			at := &adminpb.SplitRangeRequest_Key{Key: []byte(account(next % accounts))}
			split, err := c.Put(ctx, "/tick", "")
			if _, _ = adminpb.NewAdminClient(c.ActiveConnection()).SplitRange(ctx, &adminpb.SplitRangeRequest{At: at}); err != nil {
				continue
			}
			if _, err := c.Compact(ctx, split.Header.Revision, clientv3.WithCompactPhysical()); err == nil {
				compactions.Add(1)
			}
		}
	})
	var paths []string
	for _, n := range cluster.Nodes {
		moved, compacted := transfers.Load()+3, compactions.Load()+1
		testcluster.Wait(t, func() string { return "transfers and a compaction" }, func() bool {
			return transfers.Load() >= moved && compactions.Load() >= compacted
		})
		paths = append(paths, save(t, n.Client()))
	}
	stop()

	for i, path := range paths {
		h := newHawser(t, 1, 0)
		h.restore(path, 0)
		restored := h.start().Nodes[0].Client()
		hash := must(restored.HashKV(t.Context(), address(h.Nodes[0]), 0))(t)
		for revision := hash.CompactRevision; revision <= hash.Header.Revision; revision++ {
			total := 0
			for _, kv := range must(restored.Get(t.Context(), "/account/", clientv3.WithPrefix(), clientv3.WithRev(revision)))(t).Kvs {
				total += must(strconv.Atoi(string(kv.Value)))(t)
			}
			if total != accounts*openingBalance {
				t.Fatalf("the snapshot of node %d has a total of %d at revision %d", i+1, total, revision)
			}
		}
	}
}

func TestPinnedVersionsSurviveCompactionsAndSplits(t *testing.T) {
	cluster := startCluster(t, 2, testcluster.Options{Configure: func(c *config.Config) { c.Replicas = 1 }})
	c := cluster.Nodes[0].Client()
	const versions = 12
	for i := range versions { // More than gRPC buffers.
		must(c.Put(t.Context(), account(i%2), string(testcluster.Incompressible(1<<20))))(t)
	}
	// One node pins its own replica, and the other asks for it.
	var pins []mvcc.PinnedVersions
	for _, n := range cluster.Nodes {
		core := n.Inside().Core()
		check(t, core.Router.OpenSpan(t.Context(), []byte{}, nil, func(p router.Point, pieces []rangepb.Piece) error {
			pinned, err := core.Keyspace.Ranges.PinVersions(t.Context(), core.Ranges.PinVersions, p.Revision, p.Compacted, pieces)
			if err == nil {
				pins = append(pins, pinned)
				t.Cleanup(func() { check(t, pinned.Close()) })
			}
			return err
		}))
	}
	cluster.Nodes[0].Split(account(1))
	for _, n := range cluster.Nodes {
		must(c.Delete(t.Context(), account(0), clientv3.WithFromKey()))(t)
		revision := must(c.Put(t.Context(), "later", ""))(t).Header.Revision
		must(n.Client().Compact(t.Context(), revision, clientv3.WithCompactPhysical()))(t)
	}
	for i, pinned := range pins {
		seen := 0
		if err := pinned.Each(func(_, _ []byte) error { seen++; return nil }); err != nil || seen != versions {
			t.Errorf("node %d saw %d of %d versions: %v", i+1, seen, versions, err)
		}
	}
}

// A large delete is one row until it is materialised. The snapshot needs its tombstones.
func TestSnapshotAfterALargeDelete(t *testing.T) {
	c := testcluster.Start(t, testcluster.Options{Tune: func(c *node.CoreConfig) { c.Limits.MaxDeletedKeys, c.Router.SpanKeys = 2, 2 }}).Client()
	for i := range accounts {
		must(c.Put(t.Context(), account(i), "v"))(t)
	}
	must(c.Delete(t.Context(), account(1), clientv3.WithFromKey()))(t)
	if r := newHawser(t, 1, 0).restore(save(t, c), 0); r.Keys != 1 {
		t.Errorf("%d keys were restored, want 1", r.Keys)
	}
}

// smallDisk reports the free space that the test sets.
type smallDisk struct {
	vfs.FS
	free *atomic.Uint64
}

func (d smallDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: d.free.Load(), TotalBytes: 1 << 40}, nil
}

func TestSaveChecksScratchSpaceFirst(t *testing.T) {
	disk := smallDisk{vfs.Default, new(atomic.Uint64)}
	disk.free.Store(300 << 20) // Above the reserve for puts.
	c := testcluster.Start(t, testcluster.Options{FS: disk}).Client()
	must(c.Put(t.Context(), "k", "v"))(t) // The snapshot of an empty store needs no space.
	_, err := must(pb.NewMaintenanceClient(c.ActiveConnection()).Snapshot(t.Context(), &pb.SnapshotRequest{}))(t).Recv()
	if status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), "not enough free disk space") {
		t.Errorf("got %v", err)
	}
	must(c.Put(t.Context(), "k", "v"))(t)
	disk.free.Store(1 << 30)
	save(t, c)
}

func TestCancelledSaveFreesItsScratchSpace(t *testing.T) {
	if _, err := os.Stat("/proc/self/fd"); err != nil {
		t.Skip("open files are listed in /proc, which this system lacks")
	}
	n := testcluster.Start(t, testcluster.Options{})
	c := n.Client()
	for i := range 24 { // More than gRPC buffers.
		must(c.Put(t.Context(), account(i), strings.Repeat("v", 1<<20)))(t)
	}
	scratchFiles := func() (names []string) {
		for _, fd := range must(os.ReadDir("/proc/self/fd"))(t) {
			if name, _ := os.Readlink("/proc/self/fd/" + fd.Name()); strings.HasPrefix(name, n.Dir()+"/scratch") {
				names = append(names, name)
			}
		}
		return names
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	must(must(pb.NewMaintenanceClient(c.ActiveConnection()).Snapshot(ctx, &pb.SnapshotRequest{}))(t).Recv())(t)
	// The files of the rows and of their sizes have no names, so a crash frees them too.
	if names := scratchFiles(); len(names) != 2 || !strings.HasSuffix(names[0], "(deleted)") || !strings.HasSuffix(names[1], "(deleted)") {
		t.Errorf("scratch files during the stream: %q", names)
	}
	cancel()
	testcluster.Wait(t, func() string { return "the scratch files to be closed" }, func() bool { return len(scratchFiles()) == 0 })
}
