package inspect

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func TestEventsGiveThePlannersReasonsAndMarkTheEnds(t *testing.T) {
	w := newWorld(t)
	w.list = proto.CloneOf(w.list)
	w.list.Nodes[0].Draining = true
	w.cut(&placementpb.Cut{Nodes: w.list})
	for range 2 {
		w.a.Decided(&placementpb.PlacementJob{
			Kind: placementpb.PlacementJob_KIND_MOVE, RangeId: 1, NodeId: 1, TargetNodeId: 2,
			Reason: rangepb.MoveReason_MOVE_REASON_BYTES, Detail: "n1 holds 31% more than its share",
		})
	}
	w.want(w.merged(move).Events, "10 [1] The planner moves range 1 from n1 to n2 (bytes: n1 holds 31% more than its share).")

	const began = "10 [1 2] Member n1 began to drain."
	w.want(w.merged(membership).Events, began)
	moved := &rangepb.RangeDescriptor{RangeId: 1, ReplicaSetVersion: 4, Replicas: []*rangepb.Replica{{NodeId: 2, ReplicaId: 2}}}
	for range 2 {
		w.cut(&placementpb.Cut{Descriptors: []*rangepb.RangeDescriptor{moved}})
	}
	w.a.restart()
	w.a.Cut(&placementpb.Cut{First: true, Nodes: w.list, Descriptors: []*rangepb.RangeDescriptor{moved}})
	w.want(w.merged(membership).Events, began, "10 [1 2] Member n1 is drained, and holds no ranges.")

	w.a.RebalanceEnded("it was cancelled")
	w.a.RebalanceEnded("")
	w.want(w.merged(rebalance).Events, "10 [1] The rebalance has stopped: it was cancelled.", "10 [1] The rebalance has finished.")
}
