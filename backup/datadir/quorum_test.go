package datadir

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// Each letter is another member: u is up, d is down, h hangs, l starts late, o runs an earlier
// release, and x belongs to another cluster.
func TestQuorumSearch(t *testing.T) {
	const cluster, limit = 7, 3 * time.Second
	for peers, want := range map[string]bool{
		"ud": true, "od": true, "ld": true, "hu": true, "hhuu": true,
		"dd": false, "hh": false, "xx": false, "uddd": false,
	} {
		bubble.Test(t, func(t *testing.T) {
			members := &placementpb.NodeList{Nodes: []*placementpb.Node{{NodeId: 1}}}
			for i, kind := range peers {
				members.Nodes = append(members.Nodes, &placementpb.Node{NodeId: uint64(i + 2), PeerUrls: []string{fmt.Sprintf("%c", kind)}})
			}
			began := time.Now()
			search := quorumSearch{self: engine.Identity{ClusterID: cluster, NodeID: 1}, pause: 100 * time.Millisecond, limit: limit}
			search.discover = func(urls []string, done func(*placementpb.DiscoverResponse, error)) func() {
				switch kind := urls[0]; {
				case kind == "h":
				case kind == "u", kind == "l" && time.Since(began) > limit/2:
					done(&placementpb.DiscoverResponse{ClusterId: cluster}, nil)
				case kind == "x":
					done(&placementpb.DiscoverResponse{ClusterId: cluster + 1}, nil)
				case kind == "o":
					done(nil, status.Error(codes.Unimplemented, "no such method"))
				default:
					done(nil, errors.New("connection refused"))
				}
				return func() {}
			}
			var got bool
			background.Run(t.Context(), func(task *background.Task) { got = search.run(task, members) })
			if took := time.Since(began); got != want || took > limit || !want && took < limit {
				t.Errorf("%s: got %v after %v; want %v", peers, got, took, want)
			}
		})
	}
}
