package membership

import (
	"fmt"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func clusterOf(replicas uint32, ids ...uint64) Founding {
	f := Founding{Founding: &placementpb.Founding{Replicas: replicas}}
	for _, id := range ids {
		f.Members = append(f.Members, &placementpb.FoundingMember{NodeId: id})
	}
	return f
}

func TestFirstNodesCarryTheMetaGroupAndTheFirstRange(t *testing.T) {
	f := clusterOf(3, 10, 20, 30, 40, 50, 60, 70)
	if got := fmt.Sprint(f.MetaReplicas(), f.MetaReplica(10), f.MetaReplica(50), f.MetaReplica(60), f.List().MetaNode(1), f.List().MetaNode(5), f.List().MetaNode(0), f.List().MetaNode(6)); got != "[1 2 3 4 5] 1 5 6 10 50 0 60" {
		t.Error(got)
	}
	if got := fmt.Sprint(f.FirstReplicas()); len(f.FirstReplicas()) != 3 || f.FirstReplicas()[2].NodeId != 30 {
		t.Error(got)
	}
	if n := len(clusterOf(3, 1, 2).FirstReplicas()); n != 2 {
		t.Errorf("%d replicas on two nodes", n)
	}
}

func TestReplicaTargetKeepsTheLayoutOfExistingClusters(t *testing.T) {
	for _, tt := range []struct {
		founding   Founding
		flag, want int
	}{
		{Alone(1), 0, 5},
		{Alone(1), 3, 3},
		{clusterOf(3, 1, 2, 3), 0, 5},
		{clusterOf(3, 1, 2, 3), 3, 3},
		{clusterOf(3, 1, 2, 3), 1, 3},
		{clusterOf(3, 1, 2, 3, 4, 5), 0, 3},
		{clusterOf(3, 1, 2, 3, 4, 5), 5, 3},
		{clusterOf(7, 1, 2, 3, 4, 5, 6, 7), 0, 7},
	} {
		if got := tt.founding.ReplicaTarget(tt.flag); got != tt.want {
			t.Errorf("%v with --replicas %d: %d, want %d", tt.founding, tt.flag, got, tt.want)
		}
	}
}

func TestFoundingThatCannotBeIsRefused(t *testing.T) {
	for _, f := range []Founding{clusterOf(3, 1, 1, 2), clusterOf(3, 2, 1), clusterOf(0, 1, 2), clusterOf(3, 2, 3)} {
		if f.Check(1) == nil {
			t.Errorf("%v is taken", f)
		}
	}
	if err := clusterOf(3, 1, 2, 3).Check(1); err != nil {
		t.Error(err)
	}
}
