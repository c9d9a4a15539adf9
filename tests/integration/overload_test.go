package integration

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// backlogFS holds up LSM compactions until it is released.
type backlogFS struct {
	vfs.FS
	released chan struct{}
}

func (fs backlogFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if c == "pebble-compaction" {
		<-fs.released
	}
	return fs.FS.Create(name, c)
}

// press adds sublevels to a node's level 0 until it has the pressure.
func press(t *testing.T, n *testcluster.Node, pressure int) {
	core := n.Inside().Core()
	testcluster.Wait(t, func() string { return fmt.Sprint("pressure, which is ", core.WritePressure()) }, func() bool {
		if core.WritePressure() >= pressure {
			return true
		}
		must(t)(nil, core.DB.Delete(durable.NodeKey("unused"), pebble.NoSync))
		must(t)(nil, core.DB.Flush())
		return false
	})
}

func TestOverloadHoldsBackOnlyWrites(t *testing.T) {
	fs := backlogFS{vfs.Default, make(chan struct{})}
	release := sync.OnceFunc(func() { close(fs.released) })
	defer release()
	cluster := testcluster.StartCluster(t, 3, testcluster.Options{FS: fs})
	c, ctx := cluster.Nodes[0].Client(), t.Context()
	must(t)(c.Put(ctx, "k", "before"))
	var follower *testcluster.Node
	for _, n := range cluster.Nodes {
		if n.Inside().Core().Ranges.Readers.LedIn(1) == 0 {
			follower = n
		}
	}
	// held reports whether writes of these sizes do not all finish within a few ticks.
	held := func(sizes ...int) bool {
		end := time.Now().Add(500 * time.Millisecond)
		brief, cancel := context.WithDeadline(ctx, end)
		defer cancel()
		for _, size := range sizes {
			if _, err := c.Put(brief, "other", string(make([]byte, size))); err != nil {
				t.Logf("put of %d bytes: %v", size, err)
				// The server's timeout error can arrive before the context's own timer fires.
				return !time.Now().Before(end)
			}
		}
		return false
	}

	press(t, follower, 8)
	testcluster.Wait(t, func() string { return "slower writes for a follower's sake" }, func() bool { return held(512*kib, 1) })
	must(t)(c.Put(ctx, "k", "slowly"))

	for _, n := range cluster.Nodes {
		wantReadOfK(t, n, "slowly")
	}
	for _, n := range cluster.Nodes {
		press(t, n, engine.MaxPressure)
	}
	if !held(1) {
		t.Error("a write did not wait at the highest pressure")
	}
	for _, n := range cluster.Nodes {
		wantReadOfK(t, n, "slowly")
	}
	must(t)(c.Grant(ctx, 60))

	release()
	must(t)(c.Put(ctx, "k", "after"))
	for _, n := range cluster.Nodes {
		wantReadOfK(t, n, "after")
	}
}

func wantReadOfK(t *testing.T, n *testcluster.Node, want string) {
	t.Helper()
	resp, err := n.Client().Get(t.Context(), "k")
	if must(t)(nil, err); len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != want {
		t.Errorf("read %v, want %q", resp.Kvs, want)
	}
}
