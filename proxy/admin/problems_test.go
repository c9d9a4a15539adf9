package admin

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestStatusShowsAQuorumThatDependsOnDrainedNodes(t *testing.T) {
	// Each letter is a meta voter: up, draining or silent.
	for voters, want := range map[string]bool{"uuu": false, "uud": false, "uus": false, "udd": true, "uds": true, "uuudd": false, "uudd": true} {
		v := &clusterView{quorum: true, nodes: &placementpb.NodeList{}, loads: map[uint64]*placementpb.NodeLoad{}}
		for i, state := range voters {
			id := uint64(i + 1)
			v.metaVoters = append(v.metaVoters, id)
			v.nodes.Nodes = append(v.nodes.Nodes, &placementpb.Node{NodeId: id, Draining: state == 'd'})
			if state != 's' {
				v.loads[id] = &placementpb.NodeLoad{}
			}
		}
		found := v.problems(&adminpb.ClusterStatusResponse{}, replication{})
		if slices.ContainsFunc(found, func(p *adminpb.Problem) bool { return p.Kind == "quorum-on-drained" }) != want {
			t.Errorf("%s: %v", voters, found)
		}
	}
}
