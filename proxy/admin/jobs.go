package admin

import (
	"context"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// jobService lists the work that is in progress.
type jobService struct {
	access         Access
	planner        *plannerClient
	members        Members
	refusal        func(*placementpb.MemberResult) error
	requestTimeout time.Duration
}

// ListJobs returns the changes of members and the planner's work that are in progress.
func (s *jobService) ListJobs(ctx context.Context, _ *adminpb.ListJobsRequest) (*adminpb.ListJobsResponse, error) {
	if _, err := checkViewer(ctx, s.access); err != nil {
		return nil, err
	}
	asking, cancel := context.WithTimeout(ctx, s.requestTimeout)
	defer cancel()
	result, err := s.members.Change(asking, &placementpb.MemberRequest{Action: placementpb.MemberRequest_ACTION_LIST_JOBS, Permit: placementpb.Unchecked})
	if err != nil {
		return nil, s.access.Status(err)
	}
	if result.Refused {
		return nil, s.refusal(result)
	}
	planner, err := s.planner.read(ctx, false)
	if err != nil {
		return nil, err
	}
	return jobList(result, planner), nil
}

// jobList describes the members' jobs and the planner's. planner may be nil.
func jobList(result *placementpb.MemberResult, planner *placementpb.PlacementStatus) *adminpb.ListJobsResponse {
	resp := &adminpb.ListJobsResponse{Nodes: nodeNames(result.Nodes)}
	for _, j := range result.Jobs {
		resp.Jobs = append(resp.Jobs, &adminpb.JobInfo{
			Kind:   adminpb.EnumWord(j.Kind, "KIND_"),
			NodeId: j.NodeId, NodeName: result.Nodes.Get(j.NodeId).GetName(),
			State: jobState(j), GroupsDone: j.Total - j.Remaining, GroupsTotal: j.Total,
		})
	}
	for _, j := range planner.GetJobs() {
		resp.PlannerJobs = append(resp.PlannerJobs, plannerJob(j))
	}
	return resp
}

func jobState(j *placementpb.Job) string {
	switch {
	case j.Kind == placementpb.Job_KIND_REMOVE:
		return "running"
	case !j.Started:
		return "node-not-started"
	case j.Down:
		return "node-down"
	case j.Kind == placementpb.Job_KIND_PROMOTE && j.Remaining == 0:
		return "awaiting-promote-call"
	}
	return "running"
}
