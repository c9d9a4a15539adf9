package node

import (
	"context"
	"slices"
	"sync"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// successorCheck ends a node whose peers have founded another cluster, as they do when they restore
// a backup. That cluster has another ID, so the introductions, which notice a new cluster with the
// same ID, never take place.
type successorCheck struct {
	// wake holds a token once suspects has grown.
	wake chan struct{}

	mu sync.Mutex
	// suspects are the peers at whose address another cluster has answered.
	suspects []uint64
}

func newSuccessorCheck() *successorCheck { return &successorCheck{wake: make(chan struct{}, 1)} }

// suspect implements transport.Config.OtherCluster.
func (s *successorCheck) suspect(node uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Contains(s.suspects, node) {
		s.suspects = append(s.suspects, node)
	}
	background.Wake(s.wake)
}

// take returns and forgets the suspects among the voters, once they are a majority.
func (s *successorCheck) take(voters []*placementpb.Node) []*placementpb.Node {
	s.mu.Lock()
	defer s.mu.Unlock()
	found := slices.DeleteFunc(slices.Clone(voters), func(m *placementpb.Node) bool { return !slices.Contains(s.suspects, m.NodeId) })
	if len(found) <= len(voters)/2 {
		return nil
	}
	s.suspects = nil
	return found
}

// run returns when ctx ends or the node is excluded. A node that has never served has nothing to
// protect, and keeps waiting for its peers. One whose meta group can still have a quorum stays too.
func (s *successorCheck) run(ctx context.Context, n *process, c *Core) {
	for background.WaitFor(ctx, s.wake) {
		voters := slices.DeleteFunc(slices.Clone(c.Members.Known()), func(m *placementpb.Node) bool { return !m.Role.Votes() })
		suspects := s.take(voters)
		if len(suspects) == 0 || !c.Admission.OnRecord() {
			continue
		}
		if moved := largestOtherCluster(ctx, n, c.ClusterID, suspects); len(moved) > len(voters)/2 && c.Admission.NoQuorumWithout(moved) {
			c.Members.Exclude(membership.MadeAnewError{NodeID: moved[0]})
			return
		}
		background.Sleep(ctx, n.cfg.ElectionTimeout)
	}
}

// largestOtherCluster returns the largest group of peers that now belong to one other cluster. That
// cluster must list their URLs: a stale DNS name leads to one that does not.
func largestOtherCluster(ctx context.Context, n *process, clusterID uint64, peers []*placementpb.Node) (largest []uint64) {
	groups := make(map[uint64][]uint64)
	for i, a := range n.askOnce(ctx, membership.URLsOf(peers)) {
		sharesURL := func(m *placementpb.Node) bool {
			return slices.ContainsFunc(m.PeerUrls, func(url string) bool { return slices.Contains(peers[i].PeerUrls, url) })
		}
		// A peer that is down proves nothing.
		if a.MemberDescription != nil && a.ClusterId != clusterID && slices.ContainsFunc(a.Members.Nodes, sharesURL) {
			if groups[a.ClusterId] = append(groups[a.ClusterId], peers[i].NodeId); len(groups[a.ClusterId]) > len(largest) {
				largest = groups[a.ClusterId]
			}
		}
	}
	return largest
}
