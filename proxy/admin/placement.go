package admin

import (
	"cmp"
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/hawser-kv/hawser/internal/capacity"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// outcomeCodes are the gRPC codes of the outcomes that reject a request.
var outcomeCodes = map[placementpb.PlacementOutcome]codes.Code{
	placementpb.PlacementOutcome_PLACEMENT_OUTCOME_NOT_FOUND:  codes.NotFound,
	placementpb.PlacementOutcome_PLACEMENT_OUTCOME_INVALID:    codes.InvalidArgument,
	placementpb.PlacementOutcome_PLACEMENT_OUTCOME_IMPOSSIBLE: codes.FailedPrecondition,
}

// askPlanner sends one request for root. Its error is a gRPC status, and includes every outcome
// that rejects the request.
func (s *Service) askPlanner(ctx context.Context, r *placementpb.PlacementRequest) (result *placementpb.PlacementResult, err error) {
	err = s.Access.AsRoot(ctx, func(permit uint64) (err error) {
		r.Permit = permit
		result, err = s.sendPlanner(ctx, r)
		return err
	})
	return result, s.Access.Status(err)
}

// readPlanner is askPlanner for its status, and for a caller who is already authorized.
func (s *Service) readPlanner(ctx context.Context, withRanges bool) (*placementpb.PlacementStatus, error) {
	result, err := s.sendPlanner(ctx, &placementpb.PlacementRequest{Permit: placementpb.Unchecked, WithRanges: withRanges})
	return result.GetStatus(), s.Access.Status(err)
}

// sendPlanner sends a request under its permit. A rejection is an error.
func (s *Service) sendPlanner(ctx context.Context, r *placementpb.PlacementRequest) (*placementpb.PlacementResult, error) {
	ctx, cancel := context.WithTimeout(ctx, s.RequestTimeout)
	defer cancel()
	result, err := s.Cluster.Ask(ctx, r)
	switch code, rejected := outcomeCodes[result.GetOutcome()]; {
	case err != nil:
		return nil, err
	case result.Reason == placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT:
		return nil, router.ErrStalePermit
	case result.Refused:
		return nil, s.Refusal(&placementpb.MemberResult{Reason: result.Reason})
	case rejected:
		return nil, status.Error(code, "hawser: "+result.Message)
	}
	return result, nil
}

// progress starts or polls a job. If a new sequencer has lost the job, it is started again.
func (s *Service) progress(ctx context.Context, r *placementpb.PlacementRequest) (*adminpb.JobProgress, error) {
	result, err := s.askPlanner(ctx, r)
	if err == nil && result.Outcome == placementpb.PlacementOutcome_PLACEMENT_OUTCOME_UNKNOWN {
		r.Poll = false
		result, err = s.askPlanner(ctx, r)
	}
	if err != nil {
		return nil, err
	}
	switch result.Outcome {
	case placementpb.PlacementOutcome_PLACEMENT_OUTCOME_DONE:
		return &adminpb.JobProgress{State: adminpb.JobProgress_STATE_DONE, Message: result.Message}, nil
	case placementpb.PlacementOutcome_PLACEMENT_OUTCOME_PENDING:
		return &adminpb.JobProgress{State: adminpb.JobProgress_STATE_RUNNING, Job: plannerJob(result.Job)}, nil
	case placementpb.PlacementOutcome_PLACEMENT_OUTCOME_CANCELLED:
		return &adminpb.JobProgress{State: adminpb.JobProgress_STATE_CANCELLED, Message: result.Message}, nil
	}
	return nil, status.Errorf(codes.Internal, "hawser: unexpected answer from the planner: %s", result.Outcome)
}

// MoveRange moves one replica of a range to another node.
func (s *Service) MoveRange(ctx context.Context, r *adminpb.MoveRangeRequest) (*adminpb.JobProgress, error) {
	return s.progress(ctx, &placementpb.PlacementRequest{
		Action: placementpb.PlacementRequest_ACTION_MOVE, RangeId: r.RangeId, NodeId: r.FromNodeId, TargetNodeId: r.ToNodeId, Poll: r.Poll,
	})
}

// MergeRange merges a range with its right neighbour.
func (s *Service) MergeRange(ctx context.Context, r *adminpb.MergeRangeRequest) (*adminpb.JobProgress, error) {
	if err := s.Access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	if r.RightRangeId == 0 {
		return nil, status.Error(codes.InvalidArgument, "hawser: right_range_id is required; DescribeRange returns it")
	}
	return s.progress(ctx, &placementpb.PlacementRequest{
		Action: placementpb.PlacementRequest_ACTION_MERGE, RangeId: r.RangeId, RightRangeId: r.RightRangeId, Poll: r.Poll,
	})
}

// DrainNode moves all replicas of ranges off a node.
func (s *Service) DrainNode(ctx context.Context, r *adminpb.DrainNodeRequest) (*adminpb.JobProgress, error) {
	return s.progress(ctx, &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_DRAIN, NodeId: r.NodeId, Poll: r.Poll})
}

// Rebalance runs the planner until it has nothing to do.
func (s *Service) Rebalance(ctx context.Context, r *adminpb.RebalanceRequest) (*adminpb.JobProgress, error) {
	return s.progress(ctx, &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_REBALANCE, Poll: r.Poll})
}

// UndrainNode lets a node hold replicas again.
func (s *Service) UndrainNode(ctx context.Context, r *adminpb.UndrainNodeRequest) (*adminpb.UndrainNodeResponse, error) {
	_, err := s.askPlanner(ctx, &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_UNDRAIN, NodeId: r.NodeId})
	return &adminpb.UndrainNodeResponse{}, err
}

// CancelJob cancels a job of the planner.
func (s *Service) CancelJob(ctx context.Context, r *adminpb.CancelJobRequest) (*adminpb.CancelJobResponse, error) {
	_, err := s.askPlanner(ctx, &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_CANCEL, JobId: r.Id})
	return &adminpb.CancelJobResponse{}, err
}

// PlanRebalance returns what Rebalance would do.
func (s *Service) PlanRebalance(ctx context.Context, _ *adminpb.PlanRebalanceRequest) (*adminpb.PlanRebalanceResponse, error) {
	result, err := s.askPlanner(ctx, &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_PLAN})
	if err != nil {
		return nil, err
	}
	resp := &adminpb.PlanRebalanceResponse{Nodes: nodeNames(s.Members.List())}
	for _, step := range result.Plan {
		resp.Steps = append(resp.Steps, plannerJob(step))
	}
	return resp, nil
}

// GetSettings returns the cluster settings. Without a sequencer it returns the last known.
func (s *Service) GetSettings(ctx context.Context, _ *adminpb.GetSettingsRequest) (*adminpb.SettingsResponse, error) {
	if _, err := s.checkViewer(ctx); err != nil {
		return nil, err
	}
	asking, cancel := halfDeadline(ctx, answerTimeout)
	defer cancel()
	planner, err := s.readPlanner(asking, false)
	switch status.Code(err) {
	case codes.OK:
		return &adminpb.SettingsResponse{Settings: clusterSettings(planner.GetReplicas(), planner.GetSettings())}, nil
	case codes.Unavailable, codes.DeadlineExceeded:
		return &adminpb.SettingsResponse{Settings: lastKnownSettings(s.Members.List()), Stale: true}, nil
	}
	return nil, err
}

// SetSettings changes all the given settings, or none.
func (s *Service) SetSettings(ctx context.Context, r *adminpb.SetSettingsRequest) (*adminpb.SettingsResponse, error) {
	if err := s.Access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	given := cmp.Or(r.Settings, &adminpb.ClusterSettings{})
	settings := &placementpb.Settings{}
	copySettings(settings.ProtoReflect(), given.ProtoReflect())
	replicas, err := takeReplicas(given, settings)
	if err != nil {
		return nil, err
	}
	if given.Planner != nil {
		settings.PlannerOff = new(!*given.Planner)
	}
	if given.FastRanges != nil {
		settings.FastRangesOff = new(!*given.FastRanges)
	}
	if err := checkTenantDefaults(given.TenantDefaults); err != nil {
		return nil, err
	}
	if err := s.checkReplicaTarget(ctx, replicas, r.AllowSingleCopy); err != nil {
		return nil, err
	}
	result, err := s.askPlanner(ctx, &placementpb.PlacementRequest{
		Action: placementpb.PlacementRequest_ACTION_SET, Replicas: replicas, Settings: settings,
	})
	if err != nil {
		return nil, err
	}
	return &adminpb.SettingsResponse{Settings: clusterSettings(result.Status.GetReplicas(), result.Status.GetSettings())}, nil
}

// copySettings copies the present fields that have the same name in the API's settings and the stored ones. So a
// new setting needs no code here.
func copySettings(to, from protoreflect.Message) {
	from.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch same := to.Descriptor().Fields().ByName(field.Name()); {
		case same == nil:
		case field.Message() == nil:
			to.Set(same, value)
		case proto.Size(value.Message().Interface()) > 0:
			copySettings(to.Mutable(same).Message(), value.Message())
		}
		return true
	})
}

// takeReplicas returns the new replica target, or 0 for no change, and notes in a request whether it is auto.
func takeReplicas(given *adminpb.ClusterSettings, into *placementpb.Settings) (uint32, error) {
	switch {
	case given.GetReplicasAuto() && given.Replicas != nil && *given.Replicas != placementpb.AutoReplicas:
		return 0, status.Errorf(codes.InvalidArgument, "hawser: replicas is both auto and %d", *given.Replicas)
	case given.GetReplicasAuto():
		into.AskedReplicas = new(uint32(0))
		return placementpb.AutoReplicas, nil
	case given.Replicas != nil && *given.Replicas == 0:
		return 0, status.Error(codes.InvalidArgument, "hawser: replicas must be at least 1")
	}
	into.AskedReplicas = given.Replicas
	return given.GetReplicas(), nil
}

// lastKnownSettings returns the settings by a node's own list of the members.
func lastKnownSettings(members *placementpb.NodeList) *adminpb.ClusterSettings {
	replicas := members.GetHeader().GetReplicas()
	return clusterSettings(replicas, capacity.RangeSizeSettings(members, cmp.Or(int(replicas), placementpb.AutoReplicas)))
}

// clusterSettings fills in the defaults. replicas is 0 if it is unknown.
func clusterSettings(replicas uint32, stored *placementpb.Settings) *adminpb.ClusterSettings {
	all := stored.WithDefaults()
	settings := &adminpb.ClusterSettings{Planner: new(!all.GetPlannerOff()), FastRanges: new(!all.GetFastRangesOff())}
	copySettings(settings.ProtoReflect(), all.ProtoReflect())
	settings.TenantDefaults = tenantDefaults(all.TenantDefaults)
	showBackupSettings(stored.BackupPolicy(), settings)
	if replicas != 0 {
		settings.Replicas = &replicas
		settings.ReplicasAuto = new(replicas == placementpb.AutoReplicas && all.GetAskedReplicas() != replicas)
	}
	return settings
}

func plannerJob(j *placementpb.PlacementJob) *adminpb.PlannerJob {
	job := &adminpb.PlannerJob{
		Id: j.GetId(), Kind: adminpb.EnumWord(j.GetKind(), "KIND_"), RangeId: j.GetRangeId(), NodeId: j.GetNodeId(), TargetNodeId: j.GetTargetNodeId(),
		RemainingBytes: j.GetRemainingBytes(), RemainingRanges: j.GetRemainingRanges(), Blocked: j.GetBlocked(),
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
