package proxy

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/inspect"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// gatedLeases is the Lease service behind a standby gate. Keep-alives pass the gate one by one, in
// leaseServer, so that their streams outlast a promotion.
type gatedLeases struct{ *leaseServer }

// leaseCall runs a unary call of the Lease service, with local or at the source.
func leaseCall[Req proto.Message, Resp response](ctx context.Context, s gatedLeases, method string, lane admission.Lane, req Req,
	local func(context.Context, Req) (Resp, error),
) (resp Resp, err error) {
	gate, reserve := s.Standby, s.gate.reserveCall(ctx, lane)
	attempt := func(ctx context.Context, source *standby.Source) (err error) {
		if s.Guard.moves.Any() {
			resp = resp.ProtoReflect().Type().New().Interface().(Resp)
			if forwarded, err := s.forward.moveUnary(ctx, movingCall{writes: lane == admission.Write, reserve: reserve}, method, req, resp); forwarded {
				return err
			}
		}
		if source == nil {
			if resp, err = local(ctx, req); err == nil && lane == admission.Read {
				c, _ := s.Guard.who(ctx) // local has checked the token
				return s.Guard.checkFence(ctx, &c)
			}
			return err
		}
		resp = resp.ProtoReflect().Type().New().Interface().(Resp)
		if err = s.forward.call(ctx, source, method, req, resp); err != nil {
			return err
		}
		gate.Written(ctx, resp.GetHeader().Revision)
		if lane == admission.Read { // etcd answers behind its fence; see keepAlive
			if _, err = s.Router.Confirm(ctx, placementpb.Unchecked); err == nil {
				err = s.forward.authorize(ctx, source, resp)
			}
		}
		return err
	}
	if lane == admission.Write {
		err = gate.Write(ctx, reserve, attempt)
	} else {
		err = gate.Read(ctx, reserve, attempt)
	}
	if err != nil {
		var none Resp
		return none, toGRPC(err)
	}
	s.sampleCall(ctx, inspect.Cost{Scanned: workOfResponse(resp).rows, Writes: lane == admission.Write})
	return resp, nil
}

func (s gatedLeases) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	return leaseCall(ctx, s, pb.Lease_LeaseGrant_FullMethodName, admission.Write, r, s.leaseServer.LeaseGrant)
}

func (s gatedLeases) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	return leaseCall(ctx, s, pb.Lease_LeaseRevoke_FullMethodName, admission.Write, r, s.leaseServer.LeaseRevoke)
}

func (s gatedLeases) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	return leaseCall(ctx, s, pb.Lease_LeaseTimeToLive_FullMethodName, admission.Read, r, s.leaseServer.LeaseTimeToLive)
}

func (s gatedLeases) LeaseLeases(ctx context.Context, r *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	return leaseCall(ctx, s, pb.Lease_LeaseLeases_FullMethodName, admission.Read, r, s.leaseServer.LeaseLeases)
}
