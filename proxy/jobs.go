package proxy

import (
	"context"
	"strings"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// ListJobs returns the changes of members and the planner's work that are in progress.
func (s *adminServer) ListJobs(ctx context.Context, _ *adminpb.ListJobsRequest) (*adminpb.ListJobsResponse, error) {
	result, err := askMembers(ctx, s.guard, s.members, s.requestTimeout, &placementpb.MemberRequest{Action: placementpb.MemberRequest_ACTION_LIST_JOBS})
	if err != nil {
		return nil, err
	}
	if result.Refused {
		return nil, memberError(result)
	}
	resp := &adminpb.ListJobsResponse{Nodes: nodeNames(result.Nodes)}
	for _, j := range result.Jobs {
		resp.Jobs = append(resp.Jobs, &adminpb.JobInfo{
			Kind:   strings.ToLower(strings.TrimPrefix(j.Kind.String(), "KIND_")),
			NodeId: j.NodeId, NodeName: result.Nodes.Get(j.NodeId).GetName(),
			State: jobState(j), GroupsDone: j.Total - j.Remaining, GroupsTotal: j.Total,
		})
	}
	if s.hasPlanner() {
		planned, err := s.askPlanner(ctx, &placementpb.PlacementRequest{})
		if err != nil {
			return nil, err
		}
		for _, j := range planned.Status.GetJobs() {
			resp.PlannerJobs = append(resp.PlannerJobs, plannerJob(j))
		}
	}
	return resp, nil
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
