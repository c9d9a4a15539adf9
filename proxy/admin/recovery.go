package admin

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/rangerecovery"
)

// recoveryService brings back ranges that have lost their quorum.
type recoveryService struct {
	access   Access
	cluster  recovererSource
	draining <-chan struct{}
}

// recovererSource is the part of Cluster that recovers ranges.
type recovererSource interface {
	Recoverer() *rangerecovery.Recoverer
}

// PlanRangeRecovery says what RecoverRange would do and lose.
func (s *recoveryService) PlanRangeRecovery(ctx context.Context, r *adminpb.PlanRangeRecoveryRequest) (*adminpb.RangeRecovery, error) {
	return s.run(ctx, func(t *background.Task) (*adminpb.RangeRecovery, error) { return s.cluster.Recoverer().Plan(t, r) })
}

// RecoverRange replaces a range that has lost its quorum.
func (s *recoveryService) RecoverRange(stream adminpb.Admin_RecoverRangeServer) error {
	result, err := s.run(stream.Context(), func(t *background.Task) (*adminpb.RangeRecovery, error) {
		first, err := stream.Recv()
		if err != nil || len(first.Rows) > 0 {
			return nil, status.Error(codes.InvalidArgument, "hawser: the stream must begin with a message that names the range, and has no rows")
		}
		return s.cluster.Recoverer().Recover(t, first, func() ([][]byte, error) {
			m, err := stream.Recv()
			return m.GetRows(), err
		})
	})
	if err != nil {
		return err
	}
	return stream.SendAndClose(result)
}

// run runs a task for root, until the call ends or the server stops.
func (s *recoveryService) run(ctx context.Context, task func(*background.Task) (*adminpb.RangeRecovery, error)) (result *adminpb.RangeRecovery, err error) {
	ctx, cancel := whileServing(ctx, s.draining, status.Error(codes.Unavailable, "hawser: the server is stopping; run the command again on another one"))
	defer cancel(nil)
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	background.Run(ctx, func(t *background.Task) { result, err = task(t) })
	if err != nil && ctx.Err() != nil {
		return nil, s.access.Status(context.Cause(ctx))
	}
	return result, err
}
