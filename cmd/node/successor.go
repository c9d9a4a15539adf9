package node

import (
	"context"
	"slices"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// maxSuspects bounds the reports that wait for watchForSuccessor. One that is dropped comes again with the next dial.
const maxSuspects = 8

// suspect implements transport.Config.OtherCluster.
func (p *peering) suspect(node uint64) {
	select {
	case p.suspects <- node:
	default:
	}
}

// watchForSuccessor ends a node whose peers have founded another cluster, as they do when they restore
// a backup. That cluster has another ID, so the introductions, which notice a new cluster with the
// same ID, never take place.
//
// A node that has never served has nothing to protect, and keeps waiting for its peers. One whose
// meta group can still have a quorum stays too.
func (p *peering) watchForSuccessor(t *background.Task) {
	c, suspected := p.core, map[uint64]bool{}
	for {
		select {
		case node := <-p.suspects:
			suspected[node] = true
		case <-t.Context().Done():
			return
		}
		voters := slices.DeleteFunc(slices.Clone(c.Members.Known()), func(m *placementpb.Node) bool { return !m.Role.Votes() })
		suspects := slices.DeleteFunc(slices.Clone(voters), func(m *placementpb.Node) bool { return !suspected[m.NodeId] })
		if len(suspects) <= len(voters)/2 {
			continue
		}
		clear(suspected)
		if !c.Admission.OnRecord() {
			continue
		}
		if moved := largestOtherCluster(t.Context(), p.n.process, c.ClusterID, suspects); len(moved) > len(voters)/2 && c.Admission.NoQuorumWithout(moved) {
			c.Members.Exclude(membership.MadeAnewError{NodeID: moved[0]})
			return
		}
		t.Sleep(p.n.cfg.ElectionTimeout)
	}
}

// largestOtherCluster returns the largest group of peers that now belong to one other cluster. That
// cluster must list their URLs: a stale DNS name leads to one that does not.
func largestOtherCluster(ctx context.Context, n *process, clusterID uint64, peers []*placementpb.Node) (largest []uint64) {
	groups := make(map[uint64][]uint64)
	for i, a := range n.askOnce(ctx, membership.URLsOf(peers)) {
		// A peer that is down proves nothing.
		if a.MemberDescription != nil && a.ClusterId != clusterID && membership.Advertises(a.MemberDescription, peers[i]) {
			if groups[a.ClusterId] = append(groups[a.ClusterId], peers[i].NodeId); len(groups[a.ClusterId]) > len(largest) {
				largest = groups[a.ClusterId]
			}
		}
	}
	return largest
}
