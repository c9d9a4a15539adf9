package admin

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// checkTransferee says why the voter on a node should not be made the leader of a range: the node does not
// answer, or the range's rule prefers another that can lead.
func checkTransferee(members *placementpb.NodeList, loads map[uint64]*placementpb.NodeLoad, desc *rangepb.RangeDescriptor, node uint64) error {
	if loads[node] == nil {
		return status.Errorf(codes.FailedPrecondition, "hawser: node %x does not answer", node)
	}
	rule := members.Rules().For(desc.Start)
	if rule.Prefers(members.Get(node)) {
		return nil
	}
	for _, voter := range desc.Voters() {
		if l := loads[voter.NodeId]; l != nil && !l.Leaving && !l.CatchingUp && rule.Prefers(members.Get(voter.NodeId)) {
			return status.Errorf(codes.FailedPrecondition, "hawser: rule %s prefers node %x to node %x as the leader of range %d; change the rule or the labels first",
				rule.Name, voter.NodeId, node, desc.RangeId)
		}
	}
	return nil
}
