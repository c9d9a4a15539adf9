package forward

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// Lease lets a follower hold, reject or forward a unary call of the Lease service.
func (f *Follower) Lease(ctx context.Context, call proxy.LeaseCall, next proxy.LeaseHandler) (resp proxy.Response, err error) {
	attempt := func(ctx context.Context, source *standby.Source) (err error) {
		if source == nil {
			resp, err = next(ctx, call)
		} else {
			resp, err = f.sendLeaseCall(ctx, source, call)
		}
		return err
	}
	reserve := f.ReserveCall(ctx, call.Lane)
	if call.Lane == admission.Write {
		err = f.standby.Write(ctx, reserve, attempt)
	} else {
		err = f.standby.Read(ctx, reserve, attempt)
	}
	return resp, err
}

// sendLeaseCall has the source answer a call. etcd answers reads behind its fence, so they need the sequencer's
// confirmation, as in keepAlive.
func (f *Follower) sendLeaseCall(ctx context.Context, source *standby.Source, call proxy.LeaseCall) (proxy.Response, error) {
	resp := call.NewResponse()
	if err := f.call(ctx, source, call.Method, call.Request, resp); err != nil {
		return nil, err
	}
	f.standby.Written(ctx, resp.GetHeader().Revision)
	if call.Lane != admission.Read {
		return resp, nil
	}
	if _, err := f.Router.Confirm(ctx, placementpb.Unchecked); err != nil {
		return nil, err
	}
	return resp, f.authorize(ctx, source, resp)
}

// Renewal lets a follower reject or forward the renewal of a lease.
func (f *Follower) Renewal(ctx context.Context, id int64, next proxy.RenewalHandler) (resp *pb.LeaseKeepAliveResponse, err error) {
	err = f.standby.Renew(ctx, func(ctx context.Context, source *standby.Source) (err error) {
		if source == nil {
			resp, err = next(ctx, id)
		} else {
			resp, err = f.keepAlive(ctx, source, id)
		}
		return err
	})
	return resp, err
}

// keepAlive renews a lease at the source. etcd's fence does not stop renewals, so a server that is
// cut off from its own cluster must not go on confirming them after a promotion.
func (f *Follower) keepAlive(ctx context.Context, source *standby.Source, id int64) (*pb.LeaseKeepAliveResponse, error) {
	if err := f.authorize(ctx, source, &pb.LeaseKeepAliveRequest{ID: id}); err != nil {
		return nil, err
	}
	var resp *pb.LeaseKeepAliveResponse
	err := f.asCaller(ctx, source, func(s standby.Session) (err error) {
		resp, err = f.client.Renew(ctx, s, id)
		return err
	})
	if err != nil {
		return nil, err
	}
	if _, err := f.Router.Confirm(ctx, placementpb.Unchecked); err != nil {
		return nil, err
	}
	f.FillHeader(resp.Header)
	return resp, nil
}
