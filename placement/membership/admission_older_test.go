package membership

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestAMemberEndsOnlyIfItsQuorumNeedsAnOlderRelease(t *testing.T) {
	incarnation := func(id uint64) []byte { return bytes.Repeat([]byte{byte(id)}, meta.IncarnationBytes) }
	list := &placementpb.NodeList{Header: &placementpb.MembershipHeader{Generation: 1, Replicas: 3, NextMetaReplica: 4}}
	for id := uint64(1); id <= 3; id++ {
		list.Nodes = append(list.Nodes, &placementpb.Node{NodeId: id, MetaReplica: id, PeerUrls: []string{fmt.Sprint(id)}, Incarnation: incarnation(id)})
	}
	a := NewAdmission(AdmissionConfig{
		ClusterID: 7, Founding: Alone(1), Members: NewView(1, incarnation(1), list), Recorded: func() *placementpb.NodeList { return list },
		MetaVoters: func() []uint64 { return []uint64{1, 2, 3} }, HasQuorum: func() bool { return false }, StoredVersion: 8,
	})
	for i, step := range []struct {
		node          uint64
		version       uint32
		refused, ends bool
	}{{2, 0, true, false}, {2, 7, false, false}, {3, 0, true, false}, {2, 0, true, true}} {
		err := a.Take(step.node, &placementpb.IntroduceResponse{Incarnation: incarnation(step.node), TakesPart: true, StoredVersion: step.version})
		if errors.As(err, new(OlderPeerError)) != step.refused || (a.cfg.Members.Excluded() != nil) != step.ends {
			t.Errorf("answer %d: %v, and the member ends with %v", i, err, a.cfg.Members.Excluded())
		}
		if want := []placementpb.Version{8, 7, 7, 7}[i]; a.LowestVersion() != want {
			t.Errorf("answer %d: the lowest version is %d, want %d", i, a.LowestVersion(), want)
		}
	}
}
