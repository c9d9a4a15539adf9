package admin

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// Diagnose returns the flags, metrics and profiles of one server.
func (s *Service) Diagnose(ctx context.Context, r *adminpb.DiagnoseRequest) (*adminpb.DiagnoseResponse, error) {
	if err := s.Access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	switch {
	case r.CpuSeconds > adminpb.MaxProfileSeconds:
		return nil, status.Errorf(codes.InvalidArgument, "hawser: cpu_seconds is %d; use at most %d", r.CpuSeconds, adminpb.MaxProfileSeconds)
	case r.NodeId != 0 && s.Members.List().Get(r.NodeId) == nil:
		return nil, status.Errorf(codes.NotFound, "hawser: there is no member %x", r.NodeId)
	}
	// A CPU profile must not hold up a shutdown.
	ctx, cancel := s.whileServing(ctx, context.Canceled)
	defer cancel(nil)
	return s.Cluster.Diagnose(ctx, r)
}
