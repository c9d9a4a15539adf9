package node

import (
	"context"
	"net"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/peernet"
	"github.com/hawser-kv/hawser/tests/support/deadline"
)

// newerMember answers as a member whose cluster version is above all that this release knows.
type newerMember struct {
	placementpb.UnimplementedNodesServer
}

func (newerMember) Discover(_ context.Context, r *placementpb.DiscoverRequest) (*placementpb.MemberDescription, error) {
	const version = placementpb.MaxVersion + 1
	if err := checkCallersRelease(version, r); err != nil {
		return nil, err
	}
	return &placementpb.MemberDescription{ClusterId: 7, ClusterVersion: uint32(version)}, nil
}

// A member of a newer cluster and one of the first release refuse Discover with the same code. The operator must
// upgrade this node in one case, and the other members in the other.
func TestNewerClusterIsToldFromAnEarlierRelease(t *testing.T) {
	const earlier, newer = "runs a release before 0.9.0", "upgrade this node"
	for _, c := range []struct {
		member       placementpb.NodesServer
		want, unwant string
	}{{newerMember{}, newer, earlier}, {placementpb.UnimplementedNodesServer{}, earlier, newer}} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		cfg := Config{Logger: zap.NewNop(), FS: vfs.NewMem()}
		cfg.DataDir = "data"
		p, err := newProcess(cfg)
		if err != nil {
			t.Fatal(err)
		}
		network, server, urls := peernet.New(p.peerNetwork()), grpc.NewServer(), []string{"http://" + l.Addr().String()}
		placementpb.RegisterNodesServer(server, c.member)
		go func() { _ = server.Serve(network.Listen(l)) }() // until it is stopped
		t.Cleanup(network.Stop)
		t.Cleanup(server.Stop)
		check := func(step, message string) {
			t.Helper()
			if !strings.Contains(message, c.want) || strings.Contains(message, c.unwant) {
				t.Errorf("%s beside a %T: %s", step, c.member, message)
			}
		}

		background.Run(deadline.Context(t), func(task *background.Task) {
			resp, err := p.joinNode(3).Network.Join(task, urls, &placementpb.JoinRequest{})
			if !resp.GetIncompatible() {
				t.Errorf("the join goes on after %v, %v", resp, err)
			}
			check("--join", resp.GetRefusal())
		})
	}
}
