package proxy

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/inspect"
)

// LeaseCall is a unary call of the Lease service on its way through the gates.
type LeaseCall struct {
	Method string
	// Lane is admission.Write for a grant and a revoke, and otherwise admission.Read.
	Lane    admission.Lane
	Request proto.Message
	// NewResponse returns an empty response of the method. A gate that answers must answer with one.
	NewResponse func() Response

	serve func(context.Context) (Response, error)
}

// leaseService is etcd's Lease service. It passes each call through its gates to local.
type leaseService struct {
	pb.UnsafeLeaseServer
	*Config
	local    *leaseServer
	unary    LeaseHandler
	renew    RenewalHandler
	renewals renewals
}

// newLeaseService returns the service. stopping ends its streams.
func newLeaseService(base service, stopping <-chan struct{}) *leaseService {
	local := &leaseServer{service: base}
	serve := func(ctx context.Context, call LeaseCall) (Response, error) { return call.serve(ctx) }
	return &leaseService{
		Config: base.Config, local: local,
		unary:    behind(base.addOns.Lease, serve),
		renew:    behind(base.addOns.Renewal, local.renew),
		renewals: renewals{slots: admission.NewSlots(overlappingRenewals), patience: renewalPatience, stopping: stopping},
	}
}

// leaseCall passes a unary call through the gates to local, and samples it if it succeeds.
func leaseCall[Req proto.Message, Resp Response](ctx context.Context, s *leaseService, method string, lane admission.Lane, req Req,
	local func(context.Context, Req) (Resp, error),
) (Resp, error) {
	var none Resp
	resp, err := s.unary(ctx, LeaseCall{
		Method: method, Lane: lane, Request: req,
		NewResponse: func() Response { return none.ProtoReflect().Type().New().Interface().(Resp) },
		serve:       func(ctx context.Context) (Response, error) { return local(ctx, req) },
	})
	if err != nil {
		return none, ToGRPC(err)
	}
	s.sampleCall(ctx, inspect.Cost{Scanned: workOfResponse(resp).rows, Writes: lane == admission.Write})
	return resp.(Resp), nil
}

func (s *leaseService) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	return leaseCall(ctx, s, pb.Lease_LeaseGrant_FullMethodName, admission.Write, r, s.local.LeaseGrant)
}

func (s *leaseService) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	return leaseCall(ctx, s, pb.Lease_LeaseRevoke_FullMethodName, admission.Write, r, s.local.LeaseRevoke)
}

func (s *leaseService) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	return leaseCall(ctx, s, pb.Lease_LeaseTimeToLive_FullMethodName, admission.Read, r, s.local.LeaseTimeToLive)
}

func (s *leaseService) LeaseLeases(ctx context.Context, r *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	return leaseCall(ctx, s, pb.Lease_LeaseLeases_FullMethodName, admission.Read, r, s.local.LeaseLeases)
}

// LeaseKeepAlive renews the leases that the client names, and answers in their order (etcd/L4).
func (s *leaseService) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	var renewing inFlight // The check of permissions reads a lease's keys.
	defer renewing.close()
	ctx, cancel := context.WithCancel(s.beginStream(stream.Context()))
	defer cancel()
	return s.renewals.serve(ctx, s.holder(ctx).Principal, stream, func(id int64) (*pb.LeaseKeepAliveResponse, error) {
		if !renewing.enter() {
			return nil, rpctypes.ErrGRPCStopped
		}
		defer renewing.leave()
		resp, err := s.renew(ctx, id)
		if err != nil {
			return nil, toResumable(ctx, err)
		}
		s.sampleCall(ctx, inspect.Cost{})
		return resp, nil
	})
}
