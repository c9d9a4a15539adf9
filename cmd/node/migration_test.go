package node

import (
	"context"
	"net"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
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
	const earlier, newer = "runs an earlier release", "upgrade this node"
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

		writeUnmigratedData(t, cfg, urls)
		if err := (&Node{process: p}).refuseOlderPeers(deadline.Context(t)); err == nil {
			t.Errorf("the data is migrated beside a %T", c.member)
		} else {
			check("a migration", err.Error())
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

// writeUnmigratedData makes the data directory of an old cluster's member, whose only peer is at some URLs.
func writeUnmigratedData(t *testing.T, cfg Config, peerURLs []string) {
	t.Helper()
	e, err := engine.Open(engine.Standalone(engine.Config{
		FS: cfg.FS, Dir: cfg.DataDir, Logger: cfg.Logger, ClusterVersion: uint32(placementpb.MinVersion - 1), NewIDs: func() (uint64, uint64) { return 7, 1 },
	}))
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	founding := &placementpb.Founding{Replicas: 2, Members: []*placementpb.FoundingMember{{NodeId: 1}, {NodeId: 2, PeerUrls: peerURLs}}}
	if _, err := (datadir.Bootstrap{
		Engine: e, Cluster: founding, Logger: cfg.Logger, Explain: (&storage{engine: e}).explain, FlagsNodeID: func() uint64 { return 1 },
	}).Run(); err != nil {
		t.Fatal(err)
	}
}
