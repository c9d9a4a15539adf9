package proxy

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// gatedLeases is the Lease service behind a standby gate. Keep-alives pass the gate one by one, in
// leaseServer, so that their streams outlast a promotion.
type gatedLeases struct{ *leaseServer }

// leaseCall is a unary call of the Lease service.
type leaseCall[Req any, Resp response] struct {
	method string
	lane   admission.Lane
	may    permission
	local  func(context.Context, Req) (Resp, error)
}

// run fills empty if it forwards the call.
func (c leaseCall[Req, Resp]) run(ctx context.Context, s gatedLeases, req Req, empty Resp) (resp Resp, err error) {
	gate := s.forward.standby
	attempt := func(ctx context.Context, source *standby.Source) (err error) {
		if source == nil {
			resp, err = c.local(ctx, req)
			return err
		}
		leave, err := s.gate.enterLease(ctx, s.guard, c.lane)
		if err != nil {
			return err
		}
		err = s.forward.call(ctx, source, c.may, c.method, req, empty)
		if leave(&err); err == nil {
			resp = empty
			gate.Written(ctx, resp.GetHeader().Revision)
		}
		return err
	}
	switch {
	case c.lane == admission.Write:
		err = gate.Write(ctx, nil, attempt)
	case gate.State().Mode == standby.Fenced: // its follower needs the final leases
		err = attempt(ctx, nil)
	default:
		err = gate.Idempotent(ctx, attempt)
	}
	return resp, toGRPC(err)
}

func (s gatedLeases) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	return leaseCall[*pb.LeaseGrantRequest, *pb.LeaseGrantResponse]{
		pb.Lease_LeaseGrant_FullMethodName, admission.Write, anyUser, s.leaseServer.LeaseGrant,
	}.run(ctx, s, r, &pb.LeaseGrantResponse{})
}

func (s gatedLeases) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	return leaseCall[*pb.LeaseRevokeRequest, *pb.LeaseRevokeResponse]{
		pb.Lease_LeaseRevoke_FullMethodName, admission.Write, s.forward.mayLease(r.ID, true), s.leaseServer.LeaseRevoke,
	}.run(ctx, s, r, &pb.LeaseRevokeResponse{})
}

func (s gatedLeases) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	var vouched *caller
	forwarded := &pb.LeaseTimeToLiveResponse{}
	resp, err := leaseCall[*pb.LeaseTimeToLiveRequest, *pb.LeaseTimeToLiveResponse]{
		pb.Lease_LeaseTimeToLive_FullMethodName, admission.Read,
		func(_ context.Context, c *caller, _ standby.Session) error { vouched = c; return nil }, s.leaseServer.LeaseTimeToLive,
	}.run(ctx, s, r, forwarded)
	if err == nil && resp == forwarded && vouched != nil {
		if err := s.guard.count(vouched.mayAll(resp.Keys, false)); err != nil {
			return nil, toGRPC(err)
		}
	}
	return resp, err
}

// LeaseLeases needs root of a caller who is known by a certificate: checking the keys of all leases
// would take a call to the source for each.
func (s gatedLeases) LeaseLeases(ctx context.Context, r *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	return leaseCall[*pb.LeaseLeasesRequest, *pb.LeaseLeasesResponse]{
		pb.Lease_LeaseLeases_FullMethodName, admission.Read, s.forward.mayAdmin, s.leaseServer.LeaseLeases,
	}.run(ctx, s, r, &pb.LeaseLeasesResponse{})
}
