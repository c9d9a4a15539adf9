package admin

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// plannerClient sends the requests of all subjects to the planner.
type plannerClient struct {
	access         Access
	cluster        plannerLink
	members        memberList
	refusal        func(*placementpb.MemberResult) error
	requestTimeout time.Duration
}

// plannerLink is the part of Cluster that reaches the planner.
type plannerLink interface {
	Ask(context.Context, *placementpb.PlacementRequest) (*placementpb.PlacementResult, error)
}

// outcomeCodes are the gRPC codes of the outcomes that reject a request.
var outcomeCodes = map[placementpb.PlacementOutcome]codes.Code{
	placementpb.PlacementOutcome_PLACEMENT_OUTCOME_NOT_FOUND:  codes.NotFound,
	placementpb.PlacementOutcome_PLACEMENT_OUTCOME_INVALID:    codes.InvalidArgument,
	placementpb.PlacementOutcome_PLACEMENT_OUTCOME_IMPOSSIBLE: codes.FailedPrecondition,
}

// ask sends one request for root. Its error is a gRPC status, and includes every outcome
// that rejects the request.
func (p *plannerClient) ask(ctx context.Context, r *placementpb.PlacementRequest) (result *placementpb.PlacementResult, err error) {
	err = p.access.AsRoot(ctx, func(permit uint64) (err error) {
		r.Permit = permit
		result, err = p.send(ctx, r)
		return err
	})
	return result, p.access.Status(err)
}

// read returns the planner's status, for a caller who is already authorized.
func (p *plannerClient) read(ctx context.Context, withRanges bool) (*placementpb.PlacementStatus, error) {
	result, err := p.send(ctx, &placementpb.PlacementRequest{Permit: placementpb.Unchecked, WithRanges: withRanges})
	return result.GetStatus(), p.access.Status(err)
}

// send sends a request under its permit. A rejection is an error, and so is a refusal of risks.
func (p *plannerClient) send(ctx context.Context, r *placementpb.PlacementRequest) (*placementpb.PlacementResult, error) {
	ctx, cancel := context.WithTimeout(ctx, p.requestTimeout)
	defer cancel()
	result, err := p.cluster.Ask(ctx, r)
	code, rejected := outcomeCodes[result.GetOutcome()]
	switch {
	case err != nil:
		return nil, err
	case result.Reason == placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT:
		return nil, router.ErrStalePermit
	case result.Refused:
		return nil, p.refusal(&placementpb.MemberResult{Reason: result.Reason})
	case result.Outcome == placementpb.PlacementOutcome_PLACEMENT_OUTCOME_RISKY:
		return nil, refusalOf(result)
	case rejected:
		return nil, status.Error(code, "hawser: "+result.Message)
	}
	return result, nil
}

// progress starts or polls a job. If a new sequencer has lost the job, it is started again.
func (p *plannerClient) progress(ctx context.Context, r *placementpb.PlacementRequest) (*adminpb.JobProgress, error) {
	result, err := p.ask(ctx, r)
	if err == nil && result.Outcome == placementpb.PlacementOutcome_PLACEMENT_OUTCOME_UNKNOWN {
		r.Poll = false
		result, err = p.ask(ctx, r)
	}
	if err != nil {
		return nil, err
	}
	switch result.Outcome {
	case placementpb.PlacementOutcome_PLACEMENT_OUTCOME_DONE:
		return &adminpb.JobProgress{State: adminpb.JobProgress_STATE_DONE, Message: result.Message, Preview: p.preview(r, result)}, nil
	case placementpb.PlacementOutcome_PLACEMENT_OUTCOME_PENDING:
		return &adminpb.JobProgress{State: adminpb.JobProgress_STATE_RUNNING, Job: plannerJob(result.Job), Preview: p.preview(r, result)}, nil
	case placementpb.PlacementOutcome_PLACEMENT_OUTCOME_CANCELLED:
		return &adminpb.JobProgress{State: adminpb.JobProgress_STATE_CANCELLED, Message: result.Message}, nil
	}
	return nil, status.Errorf(codes.Internal, "hawser: unexpected answer from the planner: %s", result.Outcome)
}

// explain returns why the planner moves, splits or merges a range, or why not, for a caller who is already
// authorized. It returns nil if the planner does not say so in half of the caller's time.
func (p *plannerClient) explain(ctx context.Context, rangeID uint64) []string {
	ctx, cancel := halfDeadline(ctx, answerTimeout)
	defer cancel()
	result, _ := p.send(ctx, &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_EXPLAIN, RangeId: rangeID, Permit: placementpb.Unchecked})
	return result.GetExplanations()
}

// checkRulesVersion refuses what a member of an earlier release would ignore or misread.
func checkRulesVersion(version ClusterVersion, what string) error {
	if version.Current() >= placementpb.RulesVersion {
		return nil
	}
	return status.Errorf(codes.FailedPrecondition, "hawser: %s needs cluster version %d; run `hawser upgrade finish`", what, placementpb.RulesVersion)
}

// changePolicy changes a quota or a limit for root.
func (p *plannerClient) changePolicy(ctx context.Context, c *placementpb.PolicyChange) error {
	_, err := p.ask(ctx, &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET_POLICY, Policy: c})
	return err
}
