package integration

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// TestNodeLeavesUnfelt: a node that has the sequencer and leads ranges is stopped in order,
// once each. Who writes through the others sees no error, and the revisions have no gap.
func TestNodeLeavesUnfelt(t *testing.T) {
	c := testcluster.StartCluster(t, 3, testcluster.Options{Splits: []string{"b", "c", "d"}})
	for round := range 3 {
		leaves := c.Leader()
		ctx, stop := context.WithCancel(t.Context())
		var writers sync.WaitGroup
		var puts atomic.Int64
		var first, last int64
		wrote := make(chan struct{}, 1024)
		for i, n := range c.Nodes {
			if n == leaves {
				continue
			}
			client := n.Client()
			if first == 0 {
				resp, err := client.Get(t.Context(), "a")
				if err != nil {
					t.Fatal(err)
				}
				first = resp.Header.Revision
			}
			for _, key := range []string{"a", "b", "c", "d"} {
				writers.Go(func() {
					for ctx.Err() == nil {
						// A put that is given up may be applied: the writer stops between two.
						if _, err := client.Put(t.Context(), fmt.Sprint(key, i), "v"); err != nil {
							t.Errorf("round %d, through node %d: %v", round, i+1, err)
							return
						}
						puts.Add(1)
						select {
						case wrote <- struct{}{}:
						default:
						}
					}
				})
			}
		}
		enough := func() {
			for range 100 {
				deadline.Receive(t, wrote)
			}
		}
		enough()
		leaves.Close()
		for len(wrote) > 0 {
			deadline.Receive(t, wrote)
		}
		enough()
		stop()
		writers.Wait()
		for _, n := range c.Nodes {
			if n == leaves {
				continue
			}
			resp, err := n.Client().Get(t.Context(), "a")
			if err != nil {
				t.Fatal(err)
			}
			last = resp.Header.Revision
		}
		if last != first+puts.Load() {
			t.Errorf("round %d: %d puts, and revisions from %d to %d", round, puts.Load(), first, last)
		}
		leaves.Restart()
	}
}

// TestMoveLeader: etcd/MA6.
func TestMoveLeader(t *testing.T) {
	t.Parallel()
	c := testcluster.StartCluster(t, 3, testcluster.Options{})
	from := c.Leader()
	var other *testcluster.Node
	for _, n := range c.Nodes {
		if n != from {
			other = n
		}
	}
	target := other.Inside().Core().NodeID
	move := func(n *testcluster.Node, to uint64) error {
		_, err := clientv3.NewMaintenance(n.Client()).MoveLeader(t.Context(), to)
		return err
	}
	if err := move(other, target); !errors.Is(err, rpctypes.ErrNotLeader) {
		t.Errorf("asked of a follower: %v", err)
	}
	if err := move(from, 17); !errors.Is(err, rpctypes.ErrBadLeaderTransferee) {
		t.Errorf("to nobody: %v", err)
	}
	if err := move(from, from.Inside().Core().NodeID); err != nil {
		t.Errorf("to itself: %v", err)
	}
	if err := move(from, target); err != nil {
		t.Fatal(err)
	}
	if c.Leader() != other {
		t.Errorf("%x does not lead", target)
	}
	if _, err := from.Client().Put(t.Context(), "k", "v"); err != nil {
		t.Error(err)
	}
}

// TestShortNodeDoesNotLead: a leader whose disk is nearly full, or that has no file descriptors
// left, would refuse what the others can do. So one of them leads soon.
func TestShortNodeDoesNotLead(t *testing.T) {
	t.Parallel()
	var short atomic.Int32 // the number of the node that is short
	isShort := func(cfg *node.CoreConfig) func() bool {
		name := filepath.Base(cfg.Engine.Dir)
		return func() bool { return name == fmt.Sprintf("n%d", short.Load()) }
	}
	for _, tt := range []struct {
		name string
		tune func(*node.CoreConfig)
	}{
		{"of room", func(cfg *node.CoreConfig) {
			short, free := isShort(cfg), cfg.Store.FreeBytes
			cfg.Store.FreeBytes = func() (uint64, error) {
				if short() {
					return 0, nil
				}
				return free()
			}
		}},
		{"of descriptors", func(cfg *node.CoreConfig) {
			short := isShort(cfg)
			cfg.Engine.FS = errorfs.Wrap(cfg.Engine.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind == errorfs.OpCreate && strings.HasSuffix(op.Path, ".sst") && short() {
					return syscall.EMFILE
				}
				return nil
			}))
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			short.Store(0)
			c := testcluster.StartCluster(t, 3, testcluster.Options{Tune: tt.tune})
			if _, err := c.Nodes[0].Client().Put(t.Context(), "k", "v"); err != nil {
				t.Fatal(err)
			}
			leads := func(n *testcluster.Node) bool { return len(n.Inside().Core().Ranges.Leads()) > 0 }
			at := slices.IndexFunc(c.Nodes, leads)
			if at < 0 {
				t.Fatal("nobody leads the range")
			}
			leader, other := c.Nodes[at], c.Nodes[(at+1)%len(c.Nodes)]
			short.Store(int32(at + 1))
			// The engine writes a table, for which it needs a descriptor, and goes on trying.
			var merging sync.WaitGroup
			merging.Go(func() { _ = leader.Inside().Core().Defragment(t.Context()) })
			defer merging.Wait()
			defer short.Store(0)
			testcluster.Wait(t, func() string { return "another leader" }, func() bool { return !leads(leader) })
			testcluster.Wait(t, func() string { return "a put" }, func() bool {
				_, err := other.Client().Put(t.Context(), "k", "w")
				return err == nil
			})
		})
	}
}

// TestNodeWhoseDiskStandsStillDoesNotLead: nothing is written, and the others know all the same
// that the node with the sequencer has no disk any more.
func TestNodeWhoseDiskStandsStillDoesNotLead(t *testing.T) {
	if testing.Short() {
		t.Skip("a long run")
	}
	t.Parallel()
	var stalled atomic.Pointer[string]
	released := make(chan struct{})
	c := testcluster.StartCluster(t, 3, testcluster.Options{Tune: func(cfg *node.CoreConfig) {
		dir := cfg.Engine.Dir
		cfg.Engine.FS = errorfs.Wrap(cfg.Engine.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
			switch op.Kind {
			case errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpFileSyncTo:
				if at := stalled.Load(); at != nil && *at == dir {
					<-released
				}
			}
			return nil
		}))
	}})
	leader := c.Leader()
	id, dir := leader.Inside().Core().NodeID, leader.Dir()
	other := c.Nodes[(slices.Index(c.Nodes, leader)+1)%len(c.Nodes)]
	stalled.Store(&dir)
	defer close(released)
	testcluster.Wait(t, func() string { return "another sequencer" }, func() bool {
		now := other.Inside().Core().Meta.Leader()
		return now != 0 && now != id
	})
	if _, err := other.Client().Put(t.Context(), "k", "v"); err != nil {
		t.Error(err)
	}
}
