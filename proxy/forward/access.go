package forward

import (
	"cmp"
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// A source that sees only the follower's login cannot check the callers, so this file does (R20).

// authorize checks a message that is about to pass between the caller and such a source, as this cluster would
// after a promotion. It takes all requests, and the responses that name leases or their keys.
func (f *Follower) authorize(ctx context.Context, source *standby.Source, message any) error {
	if !source.OwnLogin {
		return nil
	}
	c, err := f.Guard.Authenticated(ctx)
	if err != nil {
		return err
	}
	switch m := message.(type) {
	case *pb.PutRequest:
		return f.mayRun(ctx, source, &c, &mvcc.Request{Put: m})
	case *pb.DeleteRangeRequest:
		return f.mayRun(ctx, source, &c, &mvcc.Request{DeleteRange: m})
	case *pb.TxnRequest:
		return f.mayRun(ctx, source, &c, &mvcc.Request{Txn: m, Import: importmark.Of(m)})
	case *pb.CompactionRequest:
		_, err := f.Guard.AdminOrTenant(ctx)
		return cmp.Or(err, c.MayChangeTenant())
	case *pb.LeaseGrantRequest:
		return c.MayChangeTenant()
	case *pb.LeaseRevokeRequest:
		return cmp.Or(c.MayChangeTenant(), f.mayLeases(ctx, source, &c, true, m.ID))
	case *pb.LeaseKeepAliveRequest:
		return cmp.Or(c.MayChangeTenant(), f.mayLeases(ctx, source, &c, true, m.ID))
	case *pb.LeaseTimeToLiveRequest, *pb.LeaseLeasesRequest:
		return nil
	case *pb.LeaseTimeToLiveResponse:
		if c.InTenant() {
			return nil
		}
		return c.MayAll(m.Keys, false)
	case *pb.LeaseLeasesResponse:
		ids := make([]int64, len(m.Leases))
		for i, l := range m.Leases {
			ids[i] = l.ID
		}
		return f.mayLeases(ctx, source, &c, false, ids...)
	}
	return guard.ErrPermissionDenied
}

func (f *Follower) mayRun(ctx context.Context, source *standby.Source, c *guard.Caller, req *mvcc.Request) error {
	if err := f.Guard.Allow(c, c.Space.Request(req), false); err != nil {
		return err
	}
	return f.mayLeases(ctx, source, c, true, router.NamedLeases(req)...)
}

// mayLeases checks the keys of leases, once the copy has them all. For a tenant's user, all of the source's keys are its own.
func (f *Follower) mayLeases(ctx context.Context, source *standby.Source, c *guard.Caller, write bool, ids ...int64) error {
	if len(ids) == 0 || c.InTenant() || c.View.Admin(c.User) == nil {
		return nil
	}
	if err := f.standby.CatchUp(ctx, source); err != nil {
		return err
	}
	for _, id := range ids {
		if err := f.Guard.MayLease(ctx, f.Router, c, id, write); err != nil {
			return err
		}
	}
	return nil
}
