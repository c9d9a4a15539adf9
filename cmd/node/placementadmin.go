package node

import (
	"context"
	"iter"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// placementAdmin implements proxy.Cluster.
type placementAdmin struct {
	front   *Frontend
	process *process
}

func (p placementAdmin) Now() time.Time               { return p.front.clock.Now() }
func (p placementAdmin) ContactLost() context.Context { return p.front.Meta.contact.WhenLost() }
func (p placementAdmin) Stalled() error               { return p.front.ownStall() }
func (p placementAdmin) Awaited() string              { return p.front.awaited() }

func (p placementAdmin) NodeLoads(ctx context.Context) map[uint64]*placementpb.NodeLoad {
	return p.front.NodeLoads(ctx)
}

func (p placementAdmin) OpenMoves() iter.Seq2[*placementpb.Tenant, *adminpb.FollowStatus] {
	return p.front.openMoves()
}

func (p placementAdmin) TransferLeader(ctx context.Context, rangeID, node uint64) error {
	return p.front.Keyspace.Ranges.Transfer(ctx, rangeID, node)
}

func (p placementAdmin) Ask(ctx context.Context, r *placementpb.PlacementRequest) (*placementpb.PlacementResult, error) {
	if rejected := p.rejectBackupSettings(r.Settings); rejected != nil {
		return rejected, nil
	}
	return ask(ctx, func(done func(*placementpb.PlacementResult, error)) func() {
		return p.front.Client.Placement(r, done)
	})
}

func (p placementAdmin) MetaVoters() []uint64 { return p.front.Meta.VoterNodes() }

func (p placementAdmin) ReplicaFigures(ctx context.Context, node uint64, rangeIDs []uint64) ([]*placementpb.ReplicaFigures, error) {
	resp, answered := &placementpb.ReplicaFiguresResponse{}, make(chan error, 1)
	cancel := p.front.Keyspace.Ranges.Call(node, placementpb.Nodes_ReplicaFigures_FullMethodName,
		&placementpb.ReplicaFiguresRequest{ClusterId: p.front.ClusterID, RangeIds: rangeIDs}, resp, awaitFor, func(err error) { answered <- err })
	defer context.AfterFunc(ctx, cancel)()
	if err := <-answered; err != nil {
		return nil, err
	}
	return resp.Replicas, nil
}

// ReplicaFigures implements placementpb.NodesServer.
func (s nodesServer) ReplicaFigures(ctx context.Context, r *placementpb.ReplicaFiguresRequest) (*placementpb.ReplicaFiguresResponse, error) {
	c := s.core
	if r.ClusterId != c.ClusterID {
		return nil, status.Errorf(codes.FailedPrecondition, "this node belongs to cluster %x, not %x", c.ClusterID, r.ClusterId)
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
		replicasOf(c).Info(id, info)
		resp.Replicas = append(resp.Replicas, &placementpb.ReplicaFigures{
			RangeId: id, Active: info.Active, LiveKeys: info.LiveKeys, ApproximateBytes: info.ApproximateBytes,
			Resolved: info.Resolved, Damaged: info.Damaged, ScrubbedUnixMs: info.ScrubbedUnixMs,
		})
	}
	return resp, nil
}
