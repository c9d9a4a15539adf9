package admin

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// MaxBoundaryBytes bounds the first key of a range. Boundaries are in every
// descriptor: in memory, in the directory that each node gets, in lists of
// ranges, which must fit into a message. A prefix splits as well as a long key.
const MaxBoundaryBytes = 4 << 10

func (s *Service) info(d *rangepb.RangeDescriptor) *adminpb.RangeInfo {
	info := &adminpb.RangeInfo{Desc: d}
	if d.ReplicaOn(s.MemberID) != nil {
		s.Replicas.Info(d.RangeId, info)
		info.FiguresNodeId = s.MemberID
	}
	return info
}

// ListRanges returns the directory in key order, with the leaders and figures of the ranges.
func (s *Service) ListRanges(ctx context.Context, _ *adminpb.ListRangesRequest) (*adminpb.ListRangesResponse, error) {
	hideKeys, err := s.checkViewer(ctx)
	if err != nil {
		return nil, err
	}
	rev, err := s.Router.Confirm(ctx, placementpb.Unchecked)
	if err != nil {
		return nil, s.Access.Status(err)
	}
	d, err := s.directory()
	if err != nil {
		return nil, err
	}
	resp := &adminpb.ListRangesResponse{Revision: rev, Nodes: nodeNames(s.Members.List())}
	loads := s.loads(ctx)
	leaders := rangeLeaders(loads)
	for _, r := range d.All() {
		info := s.info(r)
		info.LeaderNodeId = leaders[r.RangeId]
		resp.Ranges = append(resp.Ranges, info)
	}
	s.addRemoteFigures(ctx, resp.Ranges, loads)
	if hideKeys {
		for _, r := range resp.Ranges {
			r.Desc = withoutBounds(r.Desc)
		}
	}
	return resp, nil
}

func unknownRange(id uint64) error {
	return status.Errorf(codes.NotFound, "hawser: there is no range %d", id)
}

// DescribeRange returns one range.
func (s *Service) DescribeRange(ctx context.Context, r *adminpb.DescribeRangeRequest) (*adminpb.DescribeRangeResponse, error) {
	hideKeys, err := s.checkViewer(ctx)
	if err != nil {
		return nil, err
	}
	d, err := s.directory()
	if err != nil {
		return nil, err
	}
	desc := d.ByID(r.RangeId)
	if desc == nil {
		return nil, unknownRange(r.RangeId)
	}
	resp := &adminpb.DescribeRangeResponse{Range: s.info(desc), Raft: s.Replicas.Raft(ctx, r.RangeId)}
	if len(desc.End) > 0 {
		resp.RightRangeId = d.Lookup(desc.End).GetRangeId()
	}
	if !desc.HasVoterOn(s.MemberID) {
		s.addRemoteFigures(ctx, []*adminpb.RangeInfo{resp.Range}, s.loads(ctx))
	}
	if hideKeys {
		resp.Range.Desc = withoutBounds(desc)
	}
	return resp, nil
}

// SplitRange splits at a key, or halves a range by size.
func (s *Service) SplitRange(ctx context.Context, r *adminpb.SplitRangeRequest) (*adminpb.SplitRangeResponse, error) {
	if err := s.Access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	key := r.GetKey()
	if at, halves := r.At.(*adminpb.SplitRangeRequest_RangeId); halves {
		var err error
		switch key, err = s.Router.HalfKey(ctx, placementpb.Unchecked, at.RangeId); {
		case errors.Is(err, router.ErrUnknownRange):
			return nil, unknownRange(at.RangeId)
		case errors.Is(err, router.ErrTooFewKeys):
			return nil, status.Errorf(codes.FailedPrecondition, "hawser: range %d has fewer than two keys and cannot be halved", at.RangeId)
		case err != nil:
			return nil, s.Access.Status(err)
		case len(key) > MaxBoundaryBytes:
			return nil, status.Errorf(codes.FailedPrecondition,
				"hawser: the first %d bytes of the keys in the middle are the same, and a range begins with at most %d; split at a key", len(key)-1, MaxBoundaryBytes)
		}
	}
	switch {
	case len(key) == 0:
		return nil, status.Error(codes.InvalidArgument, "hawser: the key to split at is empty")
	case len(key) > MaxBoundaryBytes:
		return nil, status.Errorf(codes.InvalidArgument, "hawser: the key to split at has %d bytes, and a range begins with at most %d", len(key), MaxBoundaryBytes)
	}
	var left, right *rangepb.RangeDescriptor
	err := s.Access.AsRoot(ctx, func(permit uint64) (err error) {
		left, right, err = s.Router.Split(ctx, permit, key)
		return err
	})
	if errors.Is(err, router.ErrBoundaryExists) {
		return nil, status.Errorf(codes.AlreadyExists, "hawser: %s is the first key of a range already", adminpb.KeyText(key))
	}
	if err != nil {
		return nil, s.Access.Status(err)
	}
	return &adminpb.SplitRangeResponse{Left: left, Right: right}, nil
}

// TransferLeader has a node lead a range.
func (s *Service) TransferLeader(ctx context.Context, r *adminpb.TransferLeaderRequest) (*adminpb.TransferLeaderResponse, error) {
	if err := s.Access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	d, err := s.directory()
	if err != nil {
		return nil, err
	}
	switch desc := d.ByID(r.RangeId); {
	case desc == nil:
		return nil, unknownRange(r.RangeId)
	case desc.ReplicaOn(r.NodeId) == nil:
		return nil, status.Errorf(codes.FailedPrecondition, "hawser: node %x has no replica of range %d", r.NodeId, r.RangeId)
	case !desc.HasVoterOn(r.NodeId):
		return nil, status.Errorf(codes.FailedPrecondition, "hawser: the replica of range %d on node %x is a learner and cannot lead", r.RangeId, r.NodeId)
	case s.loads(ctx)[r.NodeId] == nil:
		return nil, status.Errorf(codes.FailedPrecondition, "hawser: node %x does not answer", r.NodeId)
	}
	err = s.Cluster.TransferLeader(ctx, r.RangeId, r.NodeId)
	switch {
	case err == nil:
		return &adminpb.TransferLeaderResponse{}, nil
	case rangepb.KindOf(err) == rangepb.NotLeader:
		return nil, status.Errorf(codes.FailedPrecondition,
			"hawser: range %d has no leader; try again", r.RangeId)
	case rangepb.KindOf(err) == rangepb.Dropped:
		return nil, status.Errorf(codes.FailedPrecondition,
			"hawser: leadership of range %d was not transferred: node %x has not caught up, or timed out; try again", r.RangeId, r.NodeId)
	case ctx.Err() != nil:
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	return nil, s.Access.Status(err)
}
