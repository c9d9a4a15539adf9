package admin

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// diagnoseService collects what a report of a fault needs from a server.
type diagnoseService struct {
	access   Access
	cluster  diagnoser
	members  memberList
	draining <-chan struct{}
}

// diagnoser is the part of Cluster that has a server describe itself.
type diagnoser interface {
	Diagnose(context.Context, *adminpb.DiagnoseRequest) (*adminpb.DiagnoseResponse, error)
}

// Diagnose returns the flags, metrics and profiles of one server.
func (s *diagnoseService) Diagnose(ctx context.Context, r *adminpb.DiagnoseRequest) (*adminpb.DiagnoseResponse, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	switch {
	case r.CpuSeconds > adminpb.MaxProfileSeconds:
		return nil, status.Errorf(codes.InvalidArgument, "hawser: cpu_seconds is %d; use at most %d", r.CpuSeconds, adminpb.MaxProfileSeconds)
	case r.NodeId != 0 && s.members.List().Get(r.NodeId) == nil:
		return nil, status.Errorf(codes.NotFound, "hawser: there is no member %x", r.NodeId)
	}
	// A CPU profile must not hold up a shutdown.
	ctx, cancel := whileServing(ctx, s.draining, context.Canceled)
	defer cancel(nil)
	return s.cluster.Diagnose(ctx, r)
}
