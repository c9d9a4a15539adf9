package crash

import (
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// shortForSnapshots has no file descriptor for what is installed of a snapshot, while it is
// short.
type shortForSnapshots struct {
	vfs.FS
	short atomic.Bool
	met   atomic.Int64
}

func (f *shortForSnapshots) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if f.short.Load() && strings.HasSuffix(name, string(filepath.Separator)+"group.sst") {
		f.met.Add(1)
		return nil, syscall.EMFILE
	}
	return f.FS.Create(name, c)
}

// TestShortageDuringASnapshotOfTheMetaGroup: a node that was away needs a snapshot of the meta
// group, and has no file descriptor for it. It waits for one, and does not end.
func TestShortageDuringASnapshotOfTheMetaGroup(t *testing.T) {
	t.Parallel()
	disk := &shortForSnapshots{FS: vfs.Default}
	c := testcluster.StartCluster(t, 3, testcluster.Options{
		FS:   disk,
		Tune: func(c *node.CoreConfig) { c.KeepEntries, c.MaxLogBytes = 1, 1 },
	})
	away := c.Nodes[2]
	away.Close()
	c.Nodes[0].Split(strings.Split("b c d e f g h i j k l m", " ")...)
	disk.short.Store(true)
	started := make(chan error, 1)
	go func() { started <- away.TryRestart() }()
	testcluster.Wait(t, func() string { return "several tries" }, func() bool {
		select {
		case err := <-started:
			if err != nil {
				t.Fatalf("start: %v", err)
			}
			started <- nil
		default:
		}
		if in := away.Inside(); in != nil && in.Core().Err() != nil {
			t.Fatalf("the node has ended: %v", in.Core().Err())
		}
		return disk.met.Load() >= 3
	})
	disk.short.Store(false)
	if err := deadline.Receive(t, started); err != nil {
		t.Fatalf("start: %v", err)
	}
	if _, err := away.Client().Put(within(t), "k", "v"); err != nil {
		t.Fatal(err)
	}
	want, _ := c.Nodes[0].Inside().Core().Meta.Indexes()
	testcluster.Wait(t, func() string { return "the meta group of the node that was away" }, func() bool {
		_, applied := away.Inside().Core().Meta.Indexes()
		return applied >= want
	})
}
