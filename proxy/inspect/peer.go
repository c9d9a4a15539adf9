package inspect

import (
	"context"
	"errors"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// Register serves a member's part to the other servers.
func (x *Inspector) Register(s grpc.ServiceRegistrar) {
	adminpb.RegisterInspectionServer(s, peerServer{x: x})
}

type peerServer struct {
	adminpb.UnimplementedInspectionServer
	x *Inspector
}

func (s peerServer) admit(clusterID uint64) error {
	if ours := s.x.cfg.Meters.ClusterID; clusterID != ours || s.x.cfg.Standalone {
		return status.Errorf(codes.FailedPrecondition, "this server is no member of cluster %x", clusterID)
	}
	return nil
}

func (s peerServer) Measure(ctx context.Context, r *adminpb.MeasureRequest) (*adminpb.MeasureResponse, error) {
	if err := s.admit(r.ClusterId); err != nil {
		return nil, err
	}
	return s.x.measureHere(ctx, r)
}

// measureHere asks this node's meter. Operators see its failures, unless the request or the node has ended.
func (x *Inspector) measureHere(ctx context.Context, r *adminpb.MeasureRequest) (*adminpb.MeasureResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	resp, err := x.cfg.Meters.Meter.MeasureUsage(ctx, r)
	if err != nil && !errors.Is(err, context.Canceled) {
		return nil, status.Error(codes.Internal, strings.ToValidUTF8("cannot read its replicas: "+err.Error(), "?"))
	}
	return resp, err
}

func (s peerServer) Sample(ctx context.Context, r *adminpb.SampleRequest) (*adminpb.SampleResponse, error) {
	if err := s.admit(r.ClusterId); err != nil {
		return nil, err
	}
	return s.x.sampleWithProxies(ctx, r), nil
}

// Announce answers once the event is on this member's disk, because its server may then exit.
func (s peerServer) Announce(ctx context.Context, r *adminpb.AnnounceRequest) (*adminpb.AnnounceResponse, error) {
	if err := s.admit(r.ClusterId); err != nil {
		return nil, err
	}
	if !isAnnounced(r.Event) {
		return nil, status.Error(codes.InvalidArgument, "the event is no start or stop")
	}
	saved := s.x.cfg.Events.add(r.Event)
	if !background.WaitFor(ctx, saved) {
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	return &adminpb.AnnounceResponse{}, nil
}

func (s peerServer) Poll(ctx context.Context, r *adminpb.PollRequest) (*adminpb.PollResponse, error) {
	if err := s.admit(r.ClusterId); err != nil {
		return nil, err
	}
	if r.Sample.GetServer() == nil {
		return nil, status.Error(codes.InvalidArgument, "the request names no proxy")
	}
	return s.x.proxies.polled(ctx, r)
}
