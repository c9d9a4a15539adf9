package sequencer

import (
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestRebalanceKeepsReplicasInCopysets(t *testing.T) {
	const nodes = 12
	m := newElasticModel(t, 1, nodes, 3, 48)
	m.tick()
	m.wantOutcome(outcomeDone, "", m.run(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_REBALANCE}))
	m.awaitRest()
	if !m.askPlacement(&placementpb.PlacementRequest{}).Status.Settings.GetCopysets() {
		t.Fatal("the rebalance has not adopted copysets")
	}
	pairs := map[[2]uint64]bool{}
	for _, d := range m.ranges {
		for _, x := range d.Replicas {
			for _, y := range d.Replicas {
				if x.NodeId < y.NodeId {
					pairs[[2]uint64{x.NodeId, y.NodeId}] = true
				}
			}
		}
	}
	if len(pairs) > 5*nodes/2 {
		t.Errorf("%d pairs of nodes share a range", len(pairs))
	}
	for node := uint64(1); node <= nodes; node++ {
		if n, mean := m.replicasOn(node), 3*len(m.ranges)/nodes; n < mean-2 || n > mean+2 {
			t.Errorf("node %d has %d replicas, and the mean is %d", node, n, mean)
		}
	}
}
