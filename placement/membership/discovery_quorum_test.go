package membership

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// Each letter is another member: u is up, d is down, h hangs, l starts late, o runs an earlier
// release, and x belongs to another cluster.
func TestMajorityRuns(t *testing.T) {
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
			ask := func(task *background.Task, urls []string) (*placementpb.MemberDescription, error) {
				switch kind := urls[0]; {
				case kind == "h":
					task.Sleep(background.Forever)
				case kind == "u", kind == "l" && time.Since(began) > limit/2:
					return &placementpb.MemberDescription{ClusterId: cluster}, nil
				case kind == "x":
					return &placementpb.MemberDescription{ClusterId: cluster + 1}, nil
				case kind == "o":
					return nil, ErrOtherRelease
				}
				return nil, errors.New("connection refused")
			}
			var got bool
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			background.Run(ctx, func(task *background.Task) {
				defer task.Group().Stop()
				got = MajorityRuns(task, ask, 100*time.Millisecond, cluster, 1, members)
			})
			if took := time.Since(began); got != want || took > limit || !want && took < limit {
				t.Errorf("%s: got %v after %v; want %v", peers, got, took, want)
			}
		})
	}
}
