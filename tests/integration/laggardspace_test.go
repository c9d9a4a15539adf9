package integration

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// tightDisks gives each data directory a volume of its own.
type tightDisks struct {
	vfs.FS
	size uint64
	// free has, for some directories, the space that is free without any snapshot. On the other
	// volumes, all files count.
	free sync.Map
	// staged counts the tables that snapshots have begun.
	staged atomic.Int64
}

func (d *tightDisks) GetDiskUsage(dir string) (vfs.DiskUsage, error) {
	free, counted := d.size, ""
	if set, ok := d.free.Load(filepath.Clean(dir)); ok {
		free, counted = set.(uint64), "versions"
	}
	err := filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || !strings.HasPrefix(e.Name(), counted) {
			return nil // Files come and go meanwhile.
		}
		if info, err := e.Info(); err == nil {
			free -= min(uint64(info.Size()), free)
		}
		return nil
	})
	return vfs.DiskUsage{TotalBytes: d.size, AvailBytes: free}, err
}

func (d *tightDisks) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.HasPrefix(filepath.Base(name), "versions") {
		d.staged.Add(1)
	}
	return d.FS.Create(name, c)
}

// tightCluster is three members on tightDisks. The last one is the laggard.
type tightCluster struct {
	*elastic
	disks   *tightDisks
	laggard *testcluster.Node
	random  *rand.ChaCha8
}

func startTight(t *testing.T, disks *tightDisks, opt testcluster.Options) *tightCluster {
	opt.FS = disks
	e := &elastic{Cluster: testcluster.NewCluster(t, 3, opt), t: t}
	return &tightCluster{elastic: e, disks: disks, laggard: e.Nodes[2], random: rand.NewChaCha8([32]byte{})}
}

func (c *tightCluster) start() {
	c.Each(func(n *testcluster.Node) { n.Restart() })
	c.via = c.Nodes[0].Client()
}

// startWithOneLargeRange returns a cluster whose logs are short, and whose laggard has stopped with a range of 16 MiB. It
// can spare 10 MiB. The planner is off, so the range is as an earlier release has left it.
func startWithOneLargeRange(t *testing.T) *tightCluster {
	c := startTight(t, &tightDisks{FS: vfs.Default, size: 64 * mib}, testcluster.Options{
		Tune: func(c *node.CoreConfig) { c.KeepEntries, c.MaxLogBytes = 1, 1 },
	})
	for _, n := range c.Nodes {
		c.setFree(n, 64*mib)
	}
	c.start()
	c.setPlanner(false)
	c.putRandom(0, 128, 128<<10)
	c.awaitLaggard()
	c.laggard.Close()
	c.setFree(c.laggard, 18*mib)
	return c
}

func (c *tightCluster) setFree(n *testcluster.Node, bytes uint64) {
	c.disks.free.Store(filepath.Clean(n.Dir()), bytes)
}

func (c *tightCluster) setPlanner(on bool) {
	must(c.t)(c.admin().SetSettings(bounded(c.t), &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{Planner: &on}}))
}

// putRandom puts incompressible values under the keys from first to before end, which are spread over the keyspace.
func (c *tightCluster) putRandom(first, end, valueBytes int) {
	value := make([]byte, valueBytes)
	for i := first; i < end; i++ {
		_, _ = c.random.Read(value) // never fails
		c.repeat(func() error {
			_, err := c.via.Put(bounded(c.t), fmt.Sprintf("k%02d/%d", i%97, i), string(value))
			return err
		})
	}
}

// repeat calls a request until it succeeds, since a member that stops may have led its range.
func (c *tightCluster) repeat(request func() error) {
	c.t.Helper()
	var err error
	testcluster.Wait(c.t, func() string { return fmt.Sprint("a request: ", err) }, func() bool {
		err = request()
		return err == nil
	})
}

// compactAll leaves the running members without history, and with their data in tables.
func (c *tightCluster) compactAll() {
	resp, err := c.via.Put(bounded(c.t), "last", "")
	must(c.t)(resp, err)
	must(c.t)(c.via.Compact(bounded(c.t), resp.Header.Revision, clientv3.WithCompactPhysical()))
	for _, n := range c.Nodes[:2] {
		core := n.Inside().Core()
		must(c.t)(nil, core.Integrity.Compactions.Wait(bounded(c.t), resp.Header.Revision))
		must(c.t)(nil, core.DB.Flush())
	}
}

// awaitLaggard waits until the laggard's own replicas have all keys at the newest revision, and compares them with the first member's.
func (c *tightCluster) awaitLaggard() {
	c.t.Helper()
	var rev int64
	c.repeat(func() error {
		resp, err := c.via.Put(bounded(c.t), "last", "")
		if err == nil {
			rev = resp.Header.Revision
		}
		return err
	})
	core := c.laggard.Inside().Core()
	testcluster.Wait(c.t, func() string { return "the laggard" }, func() bool {
		return core.Integrity.Compactions.CanHash() && core.Integrity.Compactions.Complete() >= rev
	})
	want, err := c.via.HashKV(bounded(c.t), c.via.Endpoints()[0], rev)
	must(c.t)(want, err)
	client := c.laggard.Client()
	if got, err := client.HashKV(bounded(c.t), client.Endpoints()[0], rev); err != nil || got.Hash != want.Hash {
		c.t.Fatalf("the laggard's hash is %v (%v), want %v", got, err, want)
	}
}

func TestLaggardRestoresAQuorumWithoutSpaceForACopy(t *testing.T) {
	t.Parallel()
	c := startWithOneLargeRange(t)
	c.putRandom(120, 136, 128<<10)
	must(t)(c.via.Delete(bounded(t), "k07/7"))
	c.compactAll()
	c.Nodes[1].Close()
	c.disks.staged.Store(0)
	c.laggard.Restart()
	c.awaitLaggard()
	if c.disks.staged.Load() == 0 {
		t.Error("the laggard has needed no snapshot")
	}
}

func TestSnapshotThatCannotFitIsRefusedAndSplit(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	t.Parallel()
	c := startWithOneLargeRange(t)
	c.putRandom(128, 384, 128<<10)
	c.compactAll()
	c.disks.staged.Store(0)
	c.laggard.Restart()
	c.awaitStatus("the refusal", func(st *adminpb.ClusterStatusResponse) bool {
		return slices.ContainsFunc(st.Problems, func(p *adminpb.Problem) bool {
			return p.Kind == "snapshot-too-large" && p.NodeId == idOf(c.laggard) && strings.Contains(p.Message, "MiB more")
		})
	})
	if tables := c.disks.staged.Load(); tables > 0 {
		t.Errorf("the laggard has written %d tables in vain", tables)
	}
	c.setPlanner(true)
	c.awaitLaggard()
}

func TestMemberOnASmallVolumeCatchesUpFromTheLog(t *testing.T) {
	if testing.Short() {
		t.Skip("it writes 760 MB to three members")
	}
	const valueBytes, held, missed = 250_000, 720e6 / 250_000, 40e6 / 250_000
	logger, logs := observer.New(zap.InfoLevel)
	c := startTight(t, &tightDisks{FS: vfs.Default, size: 1500 * mib}, testcluster.Options{Logger: zap.New(logger)})
	c.start()
	c.putRandom(0, held, valueBytes)
	c.awaitStatus("ranges that fit", func(st *adminpb.ClusterStatusResponse) bool { return st.Ranges >= 4 })
	c.awaitLaggard()
	c.laggard.Close()
	c.putRandom(held, held+missed, valueBytes)
	logs.TakeAll()
	c.laggard.Restart()
	c.awaitLaggard()
	if installed := logs.FilterMessage("installed a snapshot").All(); len(installed) > 0 {
		t.Errorf("the log did not suffice: %v", installed)
	}
	c.Nodes[1].Close()
	c.putRandom(0, 97, 1)
}
