package admin

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// addRemoteFigures fills in the figures of ranges that have no voter on this node, with one call
// to each of the other nodes. loads are the nodes that answer. A range stays as it is if the
// call fails.
func (s *rangeService) addRemoteFigures(ctx context.Context, ranges []*adminpb.RangeInfo, loads map[uint64]*placementpb.NodeLoad) {
	byNode := make(map[uint64]map[uint64]*adminpb.RangeInfo)
	for _, r := range ranges {
		voters := r.Desc.Voters()
		first := slices.IndexFunc(voters, func(v *rangepb.Replica) bool { return loads[v.NodeId] != nil })
		if r.Desc.HasVoterOn(s.memberID) || first < 0 {
			continue
		}
		node := voters[first].NodeId
		if r.Desc.HasVoterOn(r.LeaderNodeId) {
			node = r.LeaderNodeId
		}
		if byNode[node] == nil {
			byNode[node] = make(map[uint64]*adminpb.RangeInfo)
		}
		byNode[node][r.Desc.RangeId] = r
	}
	ctx, cancel := halfDeadline(ctx, answerTimeout)
	defer cancel()
	var calls sync.WaitGroup
	for node, wanted := range byNode {
		calls.Go(func() {
			figures, _ := s.cluster.ReplicaFigures(ctx, node, slices.Collect(maps.Keys(wanted)))
			for _, f := range figures {
				if r := wanted[f.RangeId]; r != nil {
					r.FiguresNodeId, r.Active, r.Damaged = node, f.Active, f.Damaged
					r.LiveKeys, r.ApproximateBytes, r.Resolved = f.LiveKeys, f.ApproximateBytes, f.Resolved
					r.ScrubbedUnixMs = f.ScrubbedUnixMs
				}
			}
		})
	}
	calls.Wait()
}
