package membership

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Founders 1 and 2 were replaced. They have since started empty, bootstrapped again, changed their
// settings often, and removed founder 3, which they never reached.
func TestRemovedFoundersCannotRemoveAMember(t *testing.T) {
	incarnation := func(id uint64) []byte { return bytes.Repeat([]byte{byte(id)}, meta.IncarnationBytes) }
	list := func(generation uint64, removed []uint64, ids ...uint64) *placementpb.NodeList {
		l := &placementpb.NodeList{Header: &placementpb.MembershipHeader{Generation: generation, Replicas: 3, NextMetaReplica: 9, Removed: removed}}
		for _, id := range ids {
			l.Nodes = append(l.Nodes, &placementpb.Node{NodeId: id, MetaReplica: id, PeerUrls: []string{fmt.Sprint(id)}, Incarnation: incarnation(id)})
		}
		return l
	}
	own := list(10, []uint64{1, 2}, 3, 4, 5)
	a := NewAdmission(AdmissionConfig{
		ClusterID: 7, Founding: Alone(3), Members: NewView(3, incarnation(3), own), Recorded: func() *placementpb.NodeList { return own },
		MetaVoters: func() []uint64 { return nil }, HasQuorum: func() bool { return false },
	})
	hear := func(node uint64, l *placementpb.NodeList) error {
		if _, err := a.Answer(&placementpb.IntroduceRequest{ClusterId: 7, NodeId: node, Incarnation: incarnation(node), To: 3, Members: l, HasQuorum: true}); err != nil {
			t.Fatal(err)
		}
		return a.cfg.Members.Excluded()
	}
	if err := hear(1, list(20, []uint64{3}, 1, 2)); err != nil {
		t.Errorf("the second cluster ends the member: %v", err)
	}
	if err := hear(4, list(11, []uint64{1, 2, 3}, 4, 5)); err == nil {
		t.Error("the member ignores its removal from its own cluster")
	}
}
