package integration

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// smallDisks reports the free space that a test sets for a data directory, and else plenty.
type smallDisks struct {
	vfs.FS
	free sync.Map
}

func (d *smallDisks) GetDiskUsage(dir string) (vfs.DiskUsage, error) {
	usage := vfs.DiskUsage{AvailBytes: 1 << 40, TotalBytes: 1 << 40}
	if free, ok := d.free.Load(filepath.Clean(dir)); ok {
		usage.AvailBytes = free.(uint64)
	}
	return usage, nil
}

func (d *smallDisks) fill(t *testing.T, n *testcluster.Node) {
	t.Helper()
	d.free.Store(filepath.Clean(n.Dir()), uint64(200*mib))
	testcluster.Wait(t, func() string { return "low disk space" }, n.Inside().Core().LowSpace)
}

func TestLeaderThatIsLowOnSpaceFailsOnlyItsOwnClients(t *testing.T) {
	t.Parallel()
	disks := &smallDisks{FS: vfs.Default}
	c := testcluster.StartCluster(t, 3, testcluster.Options{FS: disks})
	ctx := bounded(t)
	if _, err := c.Nodes[0].Client().Put(ctx, "k", "v"); err != nil {
		t.Fatal(err)
	}
	leads := func(n *testcluster.Node) bool { return len(n.Inside().Core().Ranges.Leads()) > 0 }
	at := slices.IndexFunc(c.Nodes, leads)
	if at < 0 {
		t.Fatal("nobody leads the range")
	}
	low, other := c.Nodes[at], c.Nodes[(at+1)%3].Client()
	disks.fill(t, low)
	for moved := false; !moved; {
		moved = !leads(low)
		if _, err := other.Put(ctx, "k", "v"); err != nil {
			t.Fatalf("a put through another node: %v", err)
		}
	}
	if _, err := low.Client().Put(ctx, "k", "v"); !errors.Is(err, rpctypes.ErrNoSpace) {
		t.Errorf("a put through the node itself: %v", err)
	}
	st, err := adminpb.NewAdminClient(other.ActiveConnection()).ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
	named := func(p *adminpb.Problem) bool { return p.Kind == "disk-low" && p.NodeId == idOf(low) }
	if err != nil || st.Health != "degraded" || !slices.ContainsFunc(st.Problems, named) {
		t.Errorf("status through another node: %v, %v", st, err)
	}
}

func TestPutsFailWhenEveryReplicaIsLowOnSpace(t *testing.T) {
	t.Parallel()
	disks := &smallDisks{FS: vfs.Default}
	c := testcluster.StartCluster(t, 2, testcluster.Options{FS: disks})
	client, ctx := testcluster.StartProxy(t, testcluster.Options{}, c.PeerURL(0)).Client(), bounded(t)
	disks.fill(t, c.Nodes[0])
	disks.fill(t, c.Nodes[1])
	var err error
	testcluster.Wait(t, func() string { return "a rejected put" }, func() bool {
		_, err = client.Put(ctx, "k", "v")
		return err != nil
	})
	if !errors.Is(err, rpctypes.ErrNoSpace) {
		t.Error(err)
	}
}

// What fits etcd's quota must fit here, although the indexes repeat each key.
func TestQuotaCountsLongKeysOnce(t *testing.T) {
	t.Parallel()
	const keys, keyBytes, valueBytes = 12_800, 100, 16
	// etcd stores a 17-byte revision, a 16-byte page element and at least 10 bytes of encoding with each.
	const leastInEtcd = keys * (keyBytes + valueBytes + 43)
	n := testcluster.Start(t, testcluster.Options{Configure: func(cfg *config.Config) { cfg.QuotaBackendBytes = 1 << 30 }})
	client, ctx, random := n.Client(), bounded(t), rand.NewChaCha8([32]byte{})
	lease, err := client.Grant(ctx, 3600)
	if err != nil {
		t.Fatal(err)
	}
	for range keys / 128 {
		var ops []clientv3.Op
		for range 128 {
			row := make([]byte, keyBytes+valueBytes)
			_, _ = random.Read(row) // never fails
			ops = append(ops, clientv3.OpPut(string(row[:keyBytes]), string(row[keyBytes:]), clientv3.WithLease(lease.ID)))
		}
		if _, err := client.Txn(ctx).Then(ops...).Commit(); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.Inside().Core().Defragment(ctx); err != nil {
		t.Fatal(err)
	}
	var inUse int64
	testcluster.Wait(t, func() string { return fmt.Sprintf("%d bytes in use to be at most %d", inUse, leastInEtcd) }, func() bool {
		_, inUse = n.Inside().Core().Size()
		return keys*(keyBytes+valueBytes) <= inUse && inUse <= leastInEtcd
	})
}
