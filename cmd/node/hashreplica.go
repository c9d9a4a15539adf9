package node

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// HashReplica implements placementpb.NodesServer.
func (s nodesServer) HashReplica(ctx context.Context, r *placementpb.HashReplicaRequest) (*placementpb.HashReplicaResponse, error) {
	c := s.core
	if err := s.admitCheck(r.ClusterId); err != nil {
		return nil, err
	}
	p := rangepb.Piece{RangeID: r.RangeId, Epoch: r.Epoch, Start: r.Start, End: r.End, Resolve: r.Resolve}
	if p.Span().IsEmpty() || r.Resolve < 0 || r.Revision < r.Resolve || r.Revision < r.Compacted {
		return nil, status.Error(codes.InvalidArgument, "the span is empty, or the revisions are out of order")
	}
	// One scan at a time, however many checks run.
	select {
	case c.hashing <- struct{}{}:
		defer func() { <-c.hashing }()
	case <-ctx.Done():
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	if err := c.awaitToHash(ctx, p, r.ReplicaId); err != nil {
		return nil, err
	}
	resp, err := c.Ranges.Digest(ctx, p, r.Revision, r.Compacted, c.engine.Breaks().Rest)
	return resp, c.hashStatus(r.RangeId, err)
}

// awaitToHash waits a few election timeouts for the replica to resolve a piece. It may have been
// down while its range fell asleep, so the range is woken.
func (c *Core) awaitToHash(ctx context.Context, p rangepb.Piece, replicaID uint64) error {
	if c.Ranges.Damaged.Has(p.RangeID) {
		return c.hashStatus(p.RangeID, errors.New("the replica has stopped"))
	}
	if !c.Ranges.HasReplica(p.RangeID, replicaID) {
		c.Cluster.Ranges.Nudge(p.RangeID)
		return status.Error(codes.Aborted, "the node does not have the replica")
	}
	resolved := make(chan error, 1)
	c.Ranges.Await(p.RangeID, p.Epoch, p.Resolve, func(err error) { resolved <- err })
	for range 5 {
		select {
		case err := <-resolved:
			return c.hashStatus(p.RangeID, err)
		case <-ctx.Done():
			return status.FromContextError(ctx.Err()).Err()
		case <-time.After(c.cfg.electionTimeout()):
			c.Cluster.Ranges.Nudge(p.RangeID)
		}
	}
	return status.Errorf(codes.Unavailable, "the replica has not reached revision %d", p.Resolve)
}

// hashStatus maps an error as check.Cluster expects. Compactions, pending deletions and changes
// of the range all pass.
func (c *Core) hashStatus(rangeID uint64, err error) error {
	switch {
	case err == nil:
		return nil
	case c.Ranges.Damaged.Has(rangeID):
		return status.Errorf(codes.DataLoss, "corrupt: %v", err)
	}
	return status.Error(codes.Aborted, err.Error())
}

// MarkCorrupt implements placementpb.NodesServer.
func (s nodesServer) MarkCorrupt(_ context.Context, r *placementpb.MarkCorruptRequest) (*placementpb.MarkCorruptResponse, error) {
	if err := s.admitCheck(r.ClusterId); err != nil {
		return nil, err
	}
	if err := s.core.Ranges.MarkCorrupt(r.RangeId, r.ReplicaId, r.Epoch); err != nil {
		return nil, status.Error(codes.Aborted, err.Error())
	}
	return &placementpb.MarkCorruptResponse{}, nil
}

func (s nodesServer) admitCheck(clusterID uint64) error {
	switch c := s.core; {
	case clusterID != c.ClusterID:
		return status.Errorf(codes.FailedPrecondition, "this node belongs to cluster %x, not %x", c.ClusterID, clusterID)
	case c.Version.Current() < placementpb.Version2:
		return status.Error(codes.Aborted, "the node is not at cluster version 2 yet")
	}
	return nil
}
