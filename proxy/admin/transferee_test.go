package admin

import (
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func TestTransferThatARuleWouldUndoIsRefused(t *testing.T) {
	east := &placementpb.Rule{Name: placementpb.DefaultRule, Leader: []*placementpb.Label{{Key: "zone", Value: "east"}}}
	members := &placementpb.NodeList{
		Header: &placementpb.MembershipHeader{Settings: &placementpb.Settings{Rules: new(placementpb.Rules).With(east)}},
		Nodes:  []*placementpb.Node{{NodeId: 1, Zone: "east"}, {NodeId: 2, Zone: "west"}},
	}
	desc := &rangepb.RangeDescriptor{Replicas: []*rangepb.Replica{{NodeId: 1}, {NodeId: 2}}}
	for _, tc := range []struct {
		to        uint64
		preferred *placementpb.NodeLoad
		refusal   string
	}{
		{1, &placementpb.NodeLoad{}, ""},
		{1, nil, "does not answer"},
		{2, &placementpb.NodeLoad{}, "rule default prefers node 1"},
		{2, nil, ""},
		{2, &placementpb.NodeLoad{Leaving: true}, ""},
		{2, &placementpb.NodeLoad{CatchingUp: true}, ""},
	} {
		err := checkTransferee(members, map[uint64]*placementpb.NodeLoad{1: tc.preferred, 2: {}}, desc, tc.to)
		if (err == nil) != (tc.refusal == "") || err != nil && !strings.Contains(err.Error(), tc.refusal) {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}
