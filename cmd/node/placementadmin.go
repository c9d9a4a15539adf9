package node

import (
	"context"
	"time"

	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// placementAdmin implements proxy.Cluster.
type placementAdmin struct {
	*Frontend
	process *process
}

func (p placementAdmin) Now() time.Time               { return p.clock.Now() }
func (p placementAdmin) ContactLost() context.Context { return p.Meta.contact.WhenLost() }

func (p placementAdmin) TransferLeader(ctx context.Context, rangeID, node uint64) error {
	return p.Keyspace.Ranges.Transfer(ctx, rangeID, node)
}

func (p placementAdmin) Ask(ctx context.Context, r *placementpb.PlacementRequest) (*placementpb.PlacementResult, error) {
	if rejected := p.rejectBackupSettings(r.Settings); rejected != nil {
		return rejected, nil
	}
	return ask(ctx, func(done func(*placementpb.PlacementResult, error)) func() {
		return p.Client.Placement(r, done)
	})
}

func (p placementAdmin) MetaVoters() []uint64 { return p.Meta.VoterNodes() }

func (p placementAdmin) ReplicaFigures(ctx context.Context, node uint64, rangeIDs []uint64) ([]*placementpb.ReplicaFigures, error) {
	resp := &placementpb.ReplicaFiguresResponse{}
	err := p.call(ctx, node, placementpb.Nodes_ReplicaFigures_FullMethodName, &placementpb.ReplicaFiguresRequest{ClusterId: p.ClusterID, RangeIds: rangeIDs}, resp, awaitFor)
	if err != nil {
		return nil, err
	}
	return resp.Replicas, nil
}

// ReplicaFigures implements placementpb.NodesServer.
func (s peerServer) ReplicaFigures(ctx context.Context, r *placementpb.ReplicaFiguresRequest) (*placementpb.ReplicaFiguresResponse, error) {
	c := s.core
	if err := placementpb.CheckCluster(c.ClusterID, r.ClusterId); err != nil {
		return nil, err
	}
	resp := &placementpb.ReplicaFiguresResponse{}
	directory := c.Router.Directory()
	if directory == nil {
		return resp, nil
	}
	for _, id := range r.RangeIds {
		if err := ctx.Err(); err != nil {
			return nil, status.FromContextError(err).Err()
		}
		info := &adminpb.RangeInfo{Desc: directory.ByID(id)}
		if !info.Desc.HasVoterOn(c.NodeID) {
			continue
		}
		localReplicas{c.Ranges, c}.Info(id, info)
		resp.Replicas = append(resp.Replicas, &placementpb.ReplicaFigures{
			RangeId: id, Active: info.Active, LiveKeys: info.LiveKeys, ApproximateBytes: info.ApproximateBytes,
			Resolved: info.Resolved, Damaged: info.Damaged, ScrubbedUnixMs: info.ScrubbedUnixMs,
		})
	}
	return resp, nil
}
