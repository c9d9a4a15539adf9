package tenantapi

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/admission"
)

// TakeListTurn lets a tenant ask for one list of leases at a time, because the sequencer sorts all of the cluster's for that.
func (g *Gates) TakeListTurn(ctx context.Context, call proxy.LeaseCall, next proxy.LeaseHandler) (proxy.Response, error) {
	if call.Method != pb.Lease_LeaseLeases_FullMethodName {
		return next(ctx, call)
	}
	c, _ := g.Guard.Who(ctx) // The handler reports a bad token.
	if c.InTenant() {
		end, err := g.listTurns.take(ctx, c.Space.ID())
		if err != nil {
			return nil, proxy.ToGRPC(err)
		}
		defer end()
	}
	return next(ctx, call)
}

// CheckLeaseFence withholds what a tenant has read of its leases if it was fenced meanwhile (R20).
func (g *Gates) CheckLeaseFence(ctx context.Context, call proxy.LeaseCall, next proxy.LeaseHandler) (proxy.Response, error) {
	resp, err := next(ctx, call)
	if err != nil || call.Lane != admission.Read {
		return resp, err
	}
	c, _ := g.Guard.Who(ctx) // The handler has checked the token.
	return resp, g.Guard.CheckFence(ctx, &c)
}
