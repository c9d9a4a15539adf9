package admin

import (
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// healthyView has nodes 1 to n, and ranges 1, 2 and so on with voters on the given nodes.
func healthyView(n, replicas int, ranges ...[]uint64) *clusterView {
	v := &clusterView{
		nodes: &placementpb.NodeList{}, loads: map[uint64]*placementpb.NodeLoad{}, quorum: true, version: placementpb.MinVersion,
		planner: &placementpb.PlacementStatus{Replicas: uint32(replicas)}, memberJobs: &placementpb.MemberResult{},
	}
	for id := uint64(1); id <= uint64(n); id++ {
		v.nodes.Nodes = append(v.nodes.Nodes, &placementpb.Node{NodeId: id, Name: fmt.Sprintf("$(n%d)\n", id), Incarnation: []byte{1}})
		v.planner.Stores = append(v.planner.Stores, &placementpb.StoreStatus{NodeId: id, Bytes: 100})
		v.loads[id] = &placementpb.NodeLoad{}
	}
	for i, nodes := range ranges {
		d := &rangepb.RangeDescriptor{RangeId: uint64(i + 1)}
		for _, node := range nodes {
			d.Replicas = append(d.Replicas, &rangepb.Replica{NodeId: node, ReplicaId: node})
		}
		v.ranges = append(v.ranges, d)
	}
	return v
}

func TestClusterStatusCountsFailuresAndNamesProblems(t *testing.T) {
	three := func() *clusterView { return healthyView(5, 3, []uint64{1, 2, 3}, []uint64{3, 4, 5}) }
	five := func(n int) *clusterView { return healthyView(n, 5, []uint64{1, 2, 3, 4, 5}) }
	down := func(nodes ...uint64) func(*clusterView) {
		return func(v *clusterView) {
			for _, node := range nodes {
				delete(v.loads, node)
			}
		}
	}
	lag := func(ranges []uint64, nodes ...uint64) func(*clusterView) {
		return func(v *clusterView) {
			for _, node := range nodes {
				v.loads[node] = &placementpb.NodeLoad{CatchingUp: true, LaggingRanges: ranges}
				for _, id := range ranges {
					v.loads[node].StalledReplicas = append(v.loads[node].StalledReplicas, &placementpb.StalledReplica{RangeId: id})
				}
			}
		}
	}
	for name, tc := range map[string]struct {
		view   *clusterView
		change func(*clusterView)
		want   string
	}{
		"one node":                   {healthyView(1, 5, []uint64{1}), down(), "healthy survives=0"},
		"three replicas":             {three(), down(), "healthy survives=1"},
		"five replicas":              {five(5), down(), "healthy survives=2"},
		"one down":                   {three(), down(1), "degraded survives=0 node-down ranges-under-replicated[1]"},
		"a range without a majority": {three(), down(3, 4), "unavailable survives=0 ranges-unavailable[2] node-down node-down ranges-under-replicated[1]"},
		"an empty meta voter is down": {five(7), func(v *clusterView) { down(7)(v); v.metaVoters = []uint64{1, 2, 3, 4, 7} },
			"degraded survives=1 node-down"},
		"an empty node without a vote is down": {five(7), func(v *clusterView) { down(7)(v); v.metaVoters = []uint64{1, 2, 3, 4, 5} },
			"degraded survives=2 node-down"},
		"a learner does not count": {three(), func(v *clusterView) { v.ranges[0].Replicas[0].Learner = true },
			"degraded survives=0 ranges-under-replicated[1]"},
		"a corrupt replica": {three(), func(v *clusterView) {
			v.planner.Stores[3].Corrupt = []*placementpb.ReplicaRef{{RangeId: 2, ReplicaId: 4}}
			v.loads[4].CorruptReplicas = v.planner.Stores[3].Corrupt
		},
			"degraded survives=0 replicas-corrupt[2] ranges-under-replicated[2]"},
		"no free byte":   {three(), func(v *clusterView) { v.loads[1].DiskFreeKnown = true }, "degraded survives=1 disk-low"},
		"a stalled disk": {three(), func(v *clusterView) { v.loads[1].DiskStalled = true }, "degraded survives=0 node-unfit"},
		"failing snapshots": {three(), func(v *clusterView) { v.planner.Stores[0].UnfitReason = "snapshots-fail" },
			"degraded survives=1 node-unfit"},
		"one catching up":            {three(), lag([]uint64{2}, 3), "degraded survives=0 node-catching-up[2] ranges-under-replicated[2]"},
		"only the meta replica lags": {five(5), lag(nil, 3), "degraded survives=1 node-catching-up"},
		"one down and one catching up": {three(), func(v *clusterView) { down(1)(v); lag([]uint64{1}, 2)(v) },
			"unavailable survives=0 ranges-unavailable[1] node-down node-catching-up[1]"},
		"all wait for an election": {three(), lag([]uint64{1}, 1, 2, 3),
			"degraded survives=0 node-catching-up[1] node-catching-up[1] node-catching-up[1] ranges-under-replicated[1]"},
		"no space": {three(), func(v *clusterView) {
			v.planner.Stores[0].Full, v.alarms = true, []*pb.AlarmMember{{MemberID: 1, Alarm: pb.AlarmType_NOSPACE}}
		}, "unavailable survives=1 alarm-nospace disk-full"},
		"another node rejects puts": {three(), func(v *clusterView) { v.loads[4].DiskFree = 255 << 20 }, "degraded survives=1 disk-low"},
		"a fence held by a corrupt replica": {healthyView(3, 3, []uint64{1, 2, 3}, []uint64{1, 2, 3}), func(v *clusterView) {
			down(1)(v)
			v.quorum, v.planner, v.memberJobs = false, nil, nil
			v.loads[2].Fence = &placementpb.SequencerFence{Predecessor: 1, Ranges: v.ranges[1:]}
			v.loads[3].CorruptReplicas = []*placementpb.ReplicaRef{{RangeId: 2, ReplicaId: 3}}
		}, "unavailable survives=0 sequencer-waiting[2] ranges-unavailable[2] node-down replicas-corrupt[2] ranges-under-replicated[1]"},
		"cut off": {three(), func(v *clusterView) { down(2, 3, 4, 5)(v); v.quorum, v.planner, v.memberJobs = false, nil, nil },
			"unavailable survives=0 no-quorum ranges-unavailable[1 2] node-down node-down node-down node-down"},
	} {
		tc.change(tc.view)
		st := tc.view.status()
		got := fmt.Sprintf("%s survives=%d", st.Health, st.FailuresSurvived)
		for _, p := range st.Problems {
			got += " " + p.Kind + strings.TrimSuffix(fmt.Sprint(p.RangeIds), "[]")
			if p.Command == "" || strings.Contains(p.Command, "$(") || strings.Contains(p.Message, "\n") {
				t.Errorf("%s: %v", name, p)
			}
		}
		if got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
		if known := st.Bytes != nil && st.Imbalance != nil && st.Jobs != nil; known != tc.view.quorum || known != (len(st.Unknown) == 0) {
			t.Errorf("%s: %v", name, st)
		}
	}
}

func TestStatusAdvisesNoCommandThatWouldBeRefused(t *testing.T) {
	command := func(v *clusterView, kind string, node uint64) string {
		for _, p := range v.status().Problems {
			if p.Kind == kind && p.NodeId == node {
				return p.Command
			}
		}
		return ""
	}
	want := func(when, got, want string) {
		t.Helper()
		if got != want {
			t.Errorf("%s: %q, want %q", when, got, want)
		}
	}
	v := healthyView(7, 3, []uint64{1, 2, 3}, []uint64{3, 4, 5})
	delete(v.loads, 1)
	delete(v.loads, 4)
	want("all ranges have a quorum", command(v, "node-down", 1), "hawser node remove 1")
	v.loads[2].CorruptReplicas = []*placementpb.ReplicaRef{{RangeId: 1, ReplicaId: 2}}
	want("another replica is corrupt", command(v, "node-down", 1), "hawser range describe 1")
	delete(v.loads, 2)
	want("another replica is down", command(v, "node-down", 1), "hawser range describe 1")
	want("the node holds no lost range", command(v, "node-down", 4), "hawser node remove 4")
}

func TestImbalanceLeavesOutDrainingNodes(t *testing.T) {
	v := healthyView(4, 3)
	v.planner.Stores[0].Bytes, v.planner.Stores[1].Bytes, v.planner.Stores[3].Bytes = 75, 125, 0
	v.nodes.Nodes[3].Draining = true
	if got := v.status().GetImbalance(); got != 0.25 {
		t.Errorf("imbalance %v", got)
	}
}
