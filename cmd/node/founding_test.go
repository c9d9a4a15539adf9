package node

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
)

func clusterOf(replicas uint32, ids ...uint64) founding {
	f := founding{&placementpb.Founding{Replicas: replicas}}
	for _, id := range ids {
		f.Members = append(f.Members, &placementpb.FoundingMember{NodeId: id})
	}
	return f
}

func TestFirstNodesCarryTheMetaGroupAndTheFirstRange(t *testing.T) {
	f := clusterOf(3, 10, 20, 30, 40, 50, 60, 70)
	if got := fmt.Sprint(f.metaReplicas(), f.metaReplica(10), f.metaReplica(50), f.metaReplica(60), f.list().MetaNode(1), f.list().MetaNode(5), f.list().MetaNode(0), f.list().MetaNode(6)); got != "[1 2 3 4 5] 1 5 6 10 50 0 60" {
		t.Error(got)
	}
	if got := fmt.Sprint(f.firstReplicas()); len(f.firstReplicas()) != 3 || f.firstReplicas()[2].NodeId != 30 {
		t.Error(got)
	}
	if n := len(clusterOf(3, 1, 2).firstReplicas()); n != 2 {
		t.Errorf("%d replicas on two nodes", n)
	}
}

func TestReplicaTargetKeepsTheLayoutOfExistingClusters(t *testing.T) {
	for _, tt := range []struct {
		founding   founding
		flag, want int
	}{
		{alone(1), 0, 5},
		{alone(1), 3, 3},
		{clusterOf(3, 1, 2, 3), 0, 5},
		{clusterOf(3, 1, 2, 3), 3, 3},
		{clusterOf(3, 1, 2, 3), 1, 3},
		{clusterOf(3, 1, 2, 3, 4, 5), 0, 3},
		{clusterOf(3, 1, 2, 3, 4, 5), 5, 3},
		{clusterOf(7, 1, 2, 3, 4, 5, 6, 7), 0, 7},
	} {
		if got := tt.founding.replicaTarget(tt.flag); got != tt.want {
			t.Errorf("%v with --replicas %d: %d, want %d", tt.founding, tt.flag, got, tt.want)
		}
	}
}

func TestFoundingThatCannotBeIsRefused(t *testing.T) {
	for _, f := range []founding{clusterOf(3, 1, 1, 2), clusterOf(3, 2, 1), clusterOf(0, 1, 2), clusterOf(3, 2, 3)} {
		if f.check(1) == nil {
			t.Errorf("%v is taken", f)
		}
	}
	if err := clusterOf(3, 1, 2, 3).check(1); err != nil {
		t.Error(err)
	}
}

// TestDirectoryOfAnotherMemberIsRefused: the data of one member is started with the flags of
// another. The error says whose is what, and what to do.
func TestDirectoryOfAnotherMemberIsRefused(t *testing.T) {
	disk := vfs.NewMem()
	f := clusterOf(3, 1, 2, 3)
	for i, m := range f.Members {
		m.Name, m.PeerUrls = fmt.Sprint("n", i+1), []string{fmt.Sprintf("http://10.0.0.%d:2380", i+1)}
	}
	start := func(as uint64) string {
		c, err := OpenCore(CoreConfig{Founding: f.Founding, Engine: engine.Config{
			FS: disk, Dir: "data", NewIDs: func() (clusterID, nodeID uint64) { return 7, as }}})
		if err == nil {
			t.Fatalf("opened %v, which has no way to the others", c)
		}
		return err.Error()
	}
	const noFault = "there is no way to the others"
	for range 2 { // new, and again
		if err := start(1); !strings.Contains(err, noFault) {
			t.Fatal(err)
		}
	}
	err := start(2)
	for _, want := range []string{`data: this is the data of member "n1" (1) at http://10.0.0.1:2380`, `of member "n2" (2) at http://10.0.0.2:2380`, "--name", "--data-dir"} {
		if !strings.Contains(err, want) {
			t.Errorf("%s\nlacks %s", err, want)
		}
	}
	// Flags that name no member of this cluster are not followed, as etcd's.
	if err := start(9); !strings.Contains(err, noFault) {
		t.Error(err)
	}
}
