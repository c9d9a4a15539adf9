package router

import (
	"context"
	"errors"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// CompactTenant is Compact for the keys of a tenant or, with 0, for those outside all tenants (R15).
func (r *Router) CompactTenant(ctx context.Context, permit, tenant uint64, rev int64) (int64, error) {
	if tenant == 0 {
		return r.Compact(ctx, permit, rev)
	}
	res, err := waitForSequencer(ctx, r, true, func(done func(*placementpb.CompactResult, error)) func() {
		return r.StartCompactTenants(&placementpb.CompactRequest{Permit: permit, Tenant: tenant, Revision: rev}, done)
	})
	if err != nil {
		return 0, err
	}
	return r.CompactOutcome(rev, res)
}

// StartCompactTenants is StartCompact for a request that names a tenant or floors.
func (r *Router) StartCompactTenants(req *placementpb.CompactRequest, done func(*placementpb.CompactResult, error)) (cancel func()) {
	sequencer := r.ext.compactions
	if sequencer == nil {
		done(nil, errors.New("router: no tenants here"))
		return func() {}
	}
	o := &ask[*placementpb.CompactResult]{r: r, done: done,
		send: func(_ int, f func(*placementpb.CompactResult, error)) func() { return sequencer.CompactTenants(req, f) }}
	o.start()
	return o.cancel
}
