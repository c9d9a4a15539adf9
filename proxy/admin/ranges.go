package admin

import (
	"context"
	"errors"
	"sync"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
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

// rangeService lists, describes, splits and scatters ranges, and transfers their leadership.
type rangeService struct {
	memberID uint64
	access   Access
	router   rangeRouter
	cluster  rangeNodes
	members  memberList
	replicas Replicas
	planner  *plannerClient
	version  ClusterVersion
}

// rangeRouter is the part of Router that finds and splits ranges.
type rangeRouter interface {
	confirmedDirectory
	HalfKey(ctx context.Context, permit, rangeID uint64) ([]byte, error)
	HalfKeyIn(ctx context.Context, permit uint64, span rangepb.Span) ([]byte, error)
	Split(ctx context.Context, permit uint64, key []byte) (left, right *rangepb.RangeDescriptor, err error)
}

// rangeNodes is the part of Cluster that reaches the replicas on other nodes.
type rangeNodes interface {
	loadSource
	ReplicaFigures(ctx context.Context, node uint64, rangeIDs []uint64) ([]*placementpb.ReplicaFigures, error)
	TransferLeader(ctx context.Context, rangeID, node uint64) error
}

// infos describes some ranges, with their rules, their leaders and the figures of one replica each.
func (s *rangeService) infos(ctx context.Context, ranges []*rangepb.RangeDescriptor) (infos []*adminpb.RangeInfo) {
	loads := askLoads(ctx, s.cluster)
	leaders, rules := rangeLeaders(loads), s.members.List().Rules()
	for _, d := range ranges {
		info := &adminpb.RangeInfo{Desc: d, LeaderNodeId: leaders[d.RangeId], Rule: rules.For(d.Start).Name}
		if d.ReplicaOn(s.memberID) != nil {
			s.replicas.Info(d.RangeId, info)
			info.FiguresNodeId = s.memberID
		}
		infos = append(infos, info)
	}
	s.addRemoteFigures(ctx, infos, loads)
	return infos
}

// infosWithRates is infos with the planner's rates, if it answers in time.
func (s *rangeService) infosWithRates(ctx context.Context, ranges []*rangepb.RangeDescriptor) []*adminpb.RangeInfo {
	asking, cancel := halfDeadline(ctx, answerTimeout)
	defer cancel()
	var planner *placementpb.PlacementStatus
	var call sync.WaitGroup
	call.Go(func() { planner, _ = s.planner.read(asking, true) }) // What fails stays unknown.
	infos := s.infos(ctx, ranges)
	call.Wait()
	stats := make(map[uint64]*placementpb.RangeStats, len(planner.GetRanges()))
	for _, st := range planner.GetRanges() {
		stats[st.RangeId] = st
	}
	for _, info := range infos {
		if st := stats[info.Desc.RangeId]; st != nil {
			info.ReadsPerSecond, info.WritesPerSecond = &st.ReadsPerSecond, &st.WritesPerSecond
		}
	}
	return infos
}

// ListRanges returns the ranges of a span in key order, with their leaders and figures.
func (s *rangeService) ListRanges(ctx context.Context, r *adminpb.ListRangesRequest) (*adminpb.ListRangesResponse, error) {
	hideKeys, err := checkViewer(ctx, s.access)
	if err != nil {
		return nil, err
	}
	if hideKeys && len(r.Start)+len(r.End) > 0 { // A few guesses would find each boundary.
		return nil, rpctypes.ErrGRPCPermissionDenied
	}
	rev, err := s.router.Confirm(ctx, placementpb.Unchecked)
	if err != nil {
		return nil, s.access.Status(err)
	}
	d, err := directoryOf(s.router)
	if err != nil {
		return nil, err
	}
	resp := &adminpb.ListRangesResponse{Revision: rev, Nodes: nodeNames(s.members.List())}
	resp.Ranges = s.infosWithRates(ctx, d.Over(rangepb.Span{Start: r.Start, End: r.End}))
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

// DescribeRange returns one range, and what the planner does with it if that answers in time.
func (s *rangeService) DescribeRange(ctx context.Context, r *adminpb.DescribeRangeRequest) (*adminpb.DescribeRangeResponse, error) {
	hideKeys, err := checkViewer(ctx, s.access)
	if err != nil {
		return nil, err
	}
	d, err := directoryOf(s.router)
	if err != nil {
		return nil, err
	}
	desc := d.ByID(r.RangeId)
	if desc == nil {
		return nil, unknownRange(r.RangeId)
	}
	resp := &adminpb.DescribeRangeResponse{Raft: s.replicas.Raft(ctx, r.RangeId)}
	if len(desc.End) > 0 {
		resp.RightRangeId = d.Lookup(desc.End).GetRangeId()
	}
	// The range is described without a quorum too, and while a node hangs.
	asking, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	var call sync.WaitGroup
	call.Go(func() { resp.Explanations = s.planner.explain(asking, r.RangeId) })
	resp.Range = s.infosWithRates(asking, []*rangepb.RangeDescriptor{desc})[0]
	call.Wait()
	if hideKeys {
		resp.Range.Desc = withoutBounds(desc)
	}
	return resp, nil
}

// SplitRange splits at a key, or halves a range by size or by load.
func (s *rangeService) SplitRange(ctx context.Context, r *adminpb.SplitRangeRequest) (*adminpb.SplitRangeResponse, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	if r.ByLoad {
		return s.splitByLoad(ctx, r.GetRangeId())
	}
	key := r.GetKey()
	if at, halves := r.At.(*adminpb.SplitRangeRequest_RangeId); halves {
		var err error
		key, err = s.router.HalfKey(ctx, placementpb.Unchecked, at.RangeId)
		switch {
		case errors.Is(err, router.ErrUnknownRange):
			return nil, unknownRange(at.RangeId)
		case errors.Is(err, router.ErrTooFewKeys):
			return nil, status.Errorf(codes.FailedPrecondition, "hawser: range %d has fewer than two keys and cannot be halved", at.RangeId)
		case err != nil:
			return nil, s.access.Status(err)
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
	left, right, err := s.split(ctx, key)
	if errors.Is(err, router.ErrBoundaryExists) {
		return nil, status.Errorf(codes.AlreadyExists, "hawser: %s is the first key of a range already", adminpb.KeyText(key))
	}
	if err != nil {
		return nil, s.access.Status(err)
	}
	return &adminpb.SplitRangeResponse{Left: left, Right: right}, nil
}

// split splits at a key for root. Its error is the router's.
func (s *rangeService) split(ctx context.Context, key []byte) (left, right *rangepb.RangeDescriptor, err error) {
	err = s.access.AsRoot(ctx, func(permit uint64) (err error) {
		left, right, err = s.router.Split(ctx, permit, key)
		return err
	})
	return left, right, err
}

// TransferLeader has a node lead a range. It refuses a transfer that the range's rule would undo at once.
func (s *rangeService) TransferLeader(ctx context.Context, r *adminpb.TransferLeaderRequest) (*adminpb.TransferLeaderResponse, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	d, err := directoryOf(s.router)
	if err != nil {
		return nil, err
	}
	desc := d.ByID(r.RangeId)
	switch {
	case desc == nil:
		return nil, unknownRange(r.RangeId)
	case desc.ReplicaOn(r.NodeId) == nil:
		return nil, status.Errorf(codes.FailedPrecondition, "hawser: node %x has no replica of range %d", r.NodeId, r.RangeId)
	case !desc.HasVoterOn(r.NodeId):
		return nil, status.Errorf(codes.FailedPrecondition, "hawser: the replica of range %d on node %x is a learner and cannot lead", r.RangeId, r.NodeId)
	}
	if err := checkTransferee(s.members.List(), askLoads(ctx, s.cluster), desc, r.NodeId); err != nil {
		return nil, err
	}
	err = s.cluster.TransferLeader(ctx, r.RangeId, r.NodeId)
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
	return nil, s.access.Status(err)
}
