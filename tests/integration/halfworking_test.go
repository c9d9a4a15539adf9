package integration

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// startRepairing starts a cluster with three replicas of each range, which it repairs after two seconds.
func startRepairing(t *testing.T, nodes int) *elastic {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	t.Parallel()
	e := startElastic(t, nodes, testcluster.Options{Configure: func(c *config.Config) { quickElections(c); threeReplicas(c) }})
	must(t)(e.admin().SetSettings(t.Context(), &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{RepairAfterMs: new(uint64(2000))}}))
	return e
}

func (e *elastic) awaitStatus(what string, holds func(*adminpb.ClusterStatusResponse) bool) {
	e.t.Helper()
	var st *adminpb.ClusterStatusResponse
	var err error
	testcluster.Wait(e.t, func() string { return fmt.Sprint(what, ": ", st, err) }, func() bool {
		st, err = e.admin().ClusterStatus(bounded(e.t), &adminpb.ClusterStatusRequest{})
		return err == nil && holds(st)
	})
}

// repairedDespite reports whether the cluster survives another failure, and names a member's fault.
func repairedDespite(node uint64, cause string) func(*adminpb.ClusterStatusResponse) bool {
	return func(st *adminpb.ClusterStatusResponse) bool {
		return st.FailuresSurvived == 1 &&
			slices.ContainsFunc(st.Nodes, func(n *adminpb.NodeStatus) bool { return n.NodeId == node && n.Replicas == 0 }) &&
			slices.ContainsFunc(st.Problems, func(p *adminpb.Problem) bool {
				return p.Kind == "node-unfit" && p.NodeId == node && strings.Contains(p.Message, cause)
			})
	}
}

// inodeLimit is a disk that can run out of directories.
type inodeLimit struct {
	vfs.FS
	reached atomic.Bool
}

func (fs *inodeLimit) MkdirAll(dir string, perm os.FileMode) error {
	if fs.reached.Load() {
		return syscall.ENOSPC
	}
	return fs.FS.MkdirAll(dir, perm)
}

func TestRepairsPassAMemberWithoutInodes(t *testing.T) {
	e := startRepairing(t, 5)
	holder, spare := e.holderAndSpare("k")
	disk := &inodeLimit{FS: vfs.Default}
	spare.Close()
	spare.SetFS(disk)
	spare.Restart()
	disk.reached.Store(true)
	e.via = spare.Client()
	holder.Kill()
	e.awaitStatus("the repair", repairedDespite(idOf(spare), syscall.ENOSPC.Error()))
}

func TestMemberWhoseSyncsNeverReturnIsRepaired(t *testing.T) {
	e := startRepairing(t, 4)
	holder, spare := e.holderAndSpare("k")
	gate := testcluster.NewGate()
	defer gate.Open()
	holder.Close()
	holder.SetFS(gate.FS(vfs.Default))
	holder.Restart()
	e.via = spare.Client()
	gate.Shut()
	writeEverywhere(t, e.via, "stalled") // An idle cluster does not touch its disks.
	e.awaitStatus("the repair", repairedDespite(idOf(holder), "completes no sync"))
	writeEverywhere(t, e.via, "v")
	gate.Open()
	e.awaitStatus("its return", func(st *adminpb.ClusterStatusResponse) bool { return st.Health == "healthy" && len(st.MetaVoters) == 4 })
}

func TestWipedFoundersDoNotStopAGrownCluster(t *testing.T) {
	e := startRepairing(t, 3)
	for range 4 {
		e.via = e.grow().Client()
	}
	founders, rest := &testcluster.Cluster{Nodes: e.Nodes[:2]}, &testcluster.Cluster{Nodes: e.Nodes[2:]}
	for _, n := range founders.Nodes {
		n.Kill()
		n.Lose()
		e.awaitStatus("the repair", func(st *adminpb.ClusterStatusResponse) bool {
			return st.FailuresSurvived == 1 && st.GetMetaFailuresSurvived() == 2
		})
	}
	// The others meet the second cluster before they have elected a sequencer, and afterwards.
	rest.Each(func(n *testcluster.Node) { n.Kill() })
	founders.Each(func(n *testcluster.Node) { n.Restart() })
	rest.Each(func(n *testcluster.Node) { n.Restart() })
	for _, n := range founders.Nodes {
		if err := deadline.Receive(t, n.Inside().Err()); !errors.As(err, new(membership.BootstrappedError)) {
			t.Errorf("a wiped founder ends with %v", err)
		}
		n.Abandon()
	}
	for _, n := range rest.Nodes {
		writeEverywhere(t, n.Client(), "v")
	}
}

func TestOneOldMemberDoesNotStopANewCluster(t *testing.T) {
	e := startRepairing(t, 3) // Its setting gives the old member list the higher generation.
	wiped, old := &testcluster.Cluster{Nodes: e.Nodes[:2]}, e.Nodes[2]
	testcluster.Wait(t, func() string { return "the setting" }, func() bool { return old.Inside().Core().Placement.Members().Generation() > 0 })
	e.Each(func(n *testcluster.Node) { n.Close() })
	wiped.Each(func(n *testcluster.Node) { n.Lose(); n.Restart() })
	if err := old.TryRestart(); !errors.As(err, new(membership.MadeAnewError)) {
		t.Errorf("the old member ends with %v", err)
	}
	for _, n := range wiped.Nodes {
		writeEverywhere(t, n.Client(), "v")
	}
}

func TestOlderCopyOfADiskIsNamed(t *testing.T) {
	e := startRepairing(t, 3)
	n, saved := anyFollower(e.Cluster), t.TempDir()
	n.Close()
	must(t)(nil, os.CopyFS(saved, os.DirFS(n.Dir())))
	n.Restart()
	n.Close()
	n.Lose()
	must(t)(nil, os.CopyFS(n.Dir(), os.DirFS(saved)))
	for range 3 {
		if err := n.TryRestartUntil(bounded(t)); err == nil || !strings.Contains(err.Error(), "is an older copy") {
			t.Errorf("the start ends with %v", err)
		}
	}
}
