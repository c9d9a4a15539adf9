package sequencer

import (
	"fmt"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// The first five members vote, and the first ones hold the ranges.
func TestDrainsEndOnlyWhenTheQuorumCanSpareTheirNodes(t *testing.T) {
	for _, c := range []struct {
		members, replicas int
		drained           []uint64
		down              uint64
		outcome           placementpb.PlacementOutcome
		message           string
		votesLeft         int
	}{
		{6, 3, []uint64{5}, 0, outcomeDone, "", 0},
		{6, 3, []uint64{5}, 4, outcomeDone, "", 0},
		{7, 3, []uint64{3, 4, 5}, 0, outcomeDone, "", 1},
		{7, 3, []uint64{3, 4, 5, 6}, 0, outcomeDone, "", 2},
		{8, 3, []uint64{3, 4, 5}, 0, outcomeDone, "", 0},
		{4, 3, []uint64{3}, 0, outcomeDone, "keeps its meta vote", 1},
		{3, 1, []uint64{2, 3}, 0, outcomeImpossible, "needs 2 of its 3 votes", 2},
		{6, 1, []uint64{2, 3, 4, 5}, 0, outcomeImpossible, "would stop the cluster", 3},
		{5, 1, []uint64{4, 5}, 3, outcomeImpossible, "would stop the cluster", 2},
	} {
		t.Run(fmt.Sprint(c.members, c.drained, c.down), func(t *testing.T) {
			m := newElasticModel(t, 1, c.members, c.replicas, 1)
			for _, r := range m.metaGroup.Replicas {
				r.Learner = r.NodeId > placementpb.MaxMetaVoters
			}
			m.set(0, &placementpb.Settings{})
			m.awaitRest()
			if c.down != 0 {
				m.down[c.down] = true
			}
			m.reportStores(0)
			for _, id := range c.drained[1:] {
				m.askPlacement(&placementpb.PlacementRequest{Action: actionDrain, NodeId: id})
			}
			votes := 0
			for _, id := range c.drained {
				m.wantOutcome(c.outcome, c.message, m.run(&placementpb.PlacementRequest{Action: actionDrain, NodeId: id}))
				if m.metaGroup.HasVoterOn(id) {
					votes++
				}
			}
			if votes != c.votesLeft || len(m.metaGroup.Voters()) != min(c.members, placementpb.MaxMetaVoters) {
				t.Errorf("%d nodes voted when their drains ended, want %d: %v", votes, c.votesLeft, m.metaGroup)
			}
		})
	}
}
