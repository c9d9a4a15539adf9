package admin

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// placementService starts, polls and cancels the planner's jobs.
type placementService struct {
	access  Access
	planner *plannerClient
	members memberList
	version ClusterVersion
}

// MoveRange moves one replica of a range to another node.
func (s *placementService) MoveRange(ctx context.Context, r *adminpb.MoveRangeRequest) (*adminpb.JobProgress, error) {
	return s.planner.progress(ctx, &placementpb.PlacementRequest{
		Action: placementpb.PlacementRequest_ACTION_MOVE, RangeId: r.RangeId, NodeId: r.FromNodeId, TargetNodeId: r.ToNodeId, Poll: r.Poll,
		Accepted: acceptedRisks(r),
	})
}

// MergeRange merges a range with its right neighbour.
func (s *placementService) MergeRange(ctx context.Context, r *adminpb.MergeRangeRequest) (*adminpb.JobProgress, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	if r.RightRangeId == 0 {
		return nil, status.Error(codes.InvalidArgument, "hawser: right_range_id is required; DescribeRange returns it")
	}
	return s.planner.progress(ctx, &placementpb.PlacementRequest{
		Action: placementpb.PlacementRequest_ACTION_MERGE, RangeId: r.RangeId, RightRangeId: r.RightRangeId, Poll: r.Poll,
	})
}

// DrainNode moves all replicas of ranges off a node, or previews that.
func (s *placementService) DrainNode(ctx context.Context, r *adminpb.DrainNodeRequest) (*adminpb.JobProgress, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	if err := checkRulesVersion(s.version, "the dry run of a drain"); err != nil && r.DryRun {
		return nil, err
	}
	return s.planner.progress(ctx, &placementpb.PlacementRequest{
		Action: placementpb.PlacementRequest_ACTION_DRAIN, NodeId: r.NodeId, Poll: r.Poll, DryRun: r.DryRun, Accepted: acceptedRisks(r),
	})
}

// Rebalance runs the planner until it has nothing to do.
func (s *placementService) Rebalance(ctx context.Context, r *adminpb.RebalanceRequest) (*adminpb.JobProgress, error) {
	return s.planner.progress(ctx, &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_REBALANCE, Poll: r.Poll})
}

// UndrainNode lets a node hold replicas again.
func (s *placementService) UndrainNode(ctx context.Context, r *adminpb.UndrainNodeRequest) (*adminpb.UndrainNodeResponse, error) {
	_, err := s.planner.ask(ctx, &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_UNDRAIN, NodeId: r.NodeId})
	return &adminpb.UndrainNodeResponse{}, err
}

// CancelJob cancels a job of the planner.
func (s *placementService) CancelJob(ctx context.Context, r *adminpb.CancelJobRequest) (*adminpb.CancelJobResponse, error) {
	_, err := s.planner.ask(ctx, &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_CANCEL, JobId: r.Id})
	return &adminpb.CancelJobResponse{}, err
}

// PlanRebalance returns what Rebalance would do.
func (s *placementService) PlanRebalance(ctx context.Context, _ *adminpb.PlanRebalanceRequest) (*adminpb.PlanRebalanceResponse, error) {
	result, err := s.planner.ask(ctx, &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_PLAN})
	if err != nil {
		return nil, err
	}
	resp := &adminpb.PlanRebalanceResponse{Nodes: nodeNames(s.members.List())}
	for _, step := range result.Plan {
		resp.Steps = append(resp.Steps, plannerJob(step))
	}
	return resp, nil
}

func plannerJob(j *placementpb.PlacementJob) *adminpb.PlannerJob {
	job := &adminpb.PlannerJob{
		Id: j.GetId(), Kind: adminpb.EnumWord(j.GetKind(), "KIND_"), RangeId: j.GetRangeId(), NodeId: j.GetNodeId(), TargetNodeId: j.GetTargetNodeId(),
		RemainingBytes: j.GetRemainingBytes(), RemainingRanges: j.GetRemainingRanges(), Blocked: j.GetBlocked(),
		Detail: j.GetDetail(), TotalBytes: j.GetTotalBytes(),
	}
	if j.GetReason() != rangepb.MoveReason_MOVE_REASON_UNSPECIFIED {
		job.Reason = adminpb.EnumWord(j.GetReason(), "MOVE_REASON_")
	}
	return job
}

func nodeNames(list *placementpb.NodeList) map[uint64]string {
	names := make(map[uint64]string, len(list.GetNodes()))
	for _, n := range list.GetNodes() {
		names[n.NodeId] = n.Name
	}
	return names
}
