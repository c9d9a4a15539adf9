package membership

import (
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestProxyTellsAReplacementFromAReusedAddress(t *testing.T) {
	at := func(url string) *placementpb.MemberDescription {
		return &placementpb.MemberDescription{Members: &placementpb.NodeList{Nodes: []*placementpb.Node{{PeerUrls: []string{url}}}}}
	}
	restored, unrelated := at("http://a.test:2380"), at("http://b.test:2380")
	var r replacement
	now := time.Unix(1, 0)
	for i, step := range []struct {
		after time.Duration
		other *placementpb.MemberDescription
		want  bool
	}{
		{0, unrelated, false},
		{staleAddressGrace - 1, unrelated, false},
		{0, nil, false},
		{time.Hour, unrelated, false},
		{staleAddressGrace, unrelated, true},
		{0, nil, false},
		{0, restored, true},
	} {
		now = now.Add(step.after)
		if got := r.confirmed(restored.Members.Nodes, step.other, now); got != step.want {
			t.Errorf("step %d: confirmed = %v", i, got)
		}
	}
}
