package admin

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// tenantData counts and deletes the keys and leases of tenants, for callers who are already authorized.
type tenantData struct {
	router  keyRouter
	tenants tenantContents
}

// keyRouter is the part of Router that reads and writes keys.
type keyRouter interface {
	Do(context.Context, *mvcc.Request) (*mvcc.Result, error)
}

// tenantContents is the part of Tenants that concerns their history and their leases.
type tenantContents interface {
	Unused(context.Context, *placementpb.Tenant) (bool, error)
	Listed(context.Context) (*placementpb.LeaseListed, error)
	Revoke(ctx context.Context, permit uint64, lease int64) error
}

// removalStep is how long one call of RemoveTenant goes on revoking leases.
const removalStep = time.Second

// contents counts the keys under a tenant's prefix, and its leases.
func (d *tenantData) contents(ctx context.Context, t *placementpb.Tenant) (keys, leases int64, err error) {
	keys, err = d.countKeys(ctx, t)
	if err != nil {
		return 0, 0, err
	}
	listed, err := d.tenants.Listed(ctx)
	return keys, int64(len(leasesOf(t, listed))), err
}

// countKeys counts the keys under a tenant's prefix.
func (d *tenantData) countKeys(ctx context.Context, t *placementpb.Tenant) (int64, error) {
	first := &pb.RangeRequest{Key: t.Prefix, RangeEnd: t.RangeEnd(), KeysOnly: true, Limit: 1}
	res, err := d.router.Do(ctx, &mvcc.Request{Range: first, Permit: placementpb.Unchecked})
	if err != nil {
		return 0, err
	}
	return max(res.Range.Count, int64(len(res.Range.Kvs))), nil
}

// isUnused reports whether a tenant's prefix is known to have no keys and no history.
func (d *tenantData) isUnused(ctx context.Context, t *placementpb.Tenant) bool {
	ctx, cancel := halfDeadline(ctx, maxScan)
	defer cancel()
	unused, err := d.tenants.Unused(ctx, t)
	return unused && err == nil
}

// empty ends some leases of a tenant and, after the last, deletes its keys. It adds both to resp.
func (d *tenantData) empty(ctx context.Context, t *placementpb.Tenant, permit uint64, keys bool, resp *adminpb.RemoveTenantResponse) (done bool, _ error) {
	leases, err := d.tenants.Listed(ctx)
	if err != nil {
		return false, err
	}
	began := time.Now()
	for _, id := range leasesOf(t, leases) {
		if err := d.tenants.Revoke(ctx, permit, id); err != nil {
			return false, err
		}
		resp.RevokedLeases++
		if time.Since(began) > removalStep {
			return false, nil
		}
	}
	if !keys {
		return true, nil
	}
	res, err := d.router.Do(ctx, &mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: t.Prefix, RangeEnd: t.RangeEnd()}, Permit: permit})
	if err != nil {
		return false, err
	}
	resp.DeletedKeys = res.DeleteRange.Deleted
	return true, nil
}
