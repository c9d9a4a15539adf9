package membership

import (
	"errors"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestLoneNodeGrowsOnlyIfPeersCanReachIt(t *testing.T) {
	for _, tt := range []struct {
		own, added string
		listen     error
		want       string
	}{
		{"http://localhost:2380", "http://127.0.0.1:2390", nil, ""},
		{"http://a.example:2380", "http://b.example:2380", nil, ""},
		{"http://localhost:2380", "http://b.example:2380", nil, "etcdctl member update 2a"},
		{"https://[::1]:2380", "https://192.0.2.1:2380", nil, "etcdctl member update 2a"},
		{"http://localhost:2380", "http://localhost:2390", errors.New("address in use"), "address in use"},
	} {
		m := NewView(42, nil, &placementpb.NodeList{Nodes: []*placementpb.Node{{NodeId: 42, PeerUrls: []string{tt.own}}}})
		err := m.prepareToGrow([]string{tt.added}, func() error { return tt.listen })
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s adds %s: %v, want %q", tt.own, tt.added, err, tt.want)
		}
	}
}
