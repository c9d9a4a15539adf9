package proxy

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/router"
)

// adminTenants implements admin.Tenants.
type adminTenants struct {
	guard  *Guard
	router *router.Router
}

func (a adminTenants) Current() (*placementpb.TenantSet, uint64) {
	v := a.guard.auth.View()
	return tenantsOf(v), v.Permit()
}

// Describe returns the tenants that overlap a prefix. After a revision bump, the cluster's compacted
// revision is above their floors.
func (a adminTenants) Describe(prefix []byte) (all []*adminpb.Tenant) {
	v := a.guard.auth.View()
	tenants := tenantsOf(v)
	if tenants == nil {
		return nil
	}
	users, readOnly := map[uint64][]string{}, map[uint64][]string{}
	for _, name := range v.Users() {
		c := caller{view: v, Identity: auth.Identity{User: name, Revision: v.Revision()}, space: spaceOf(v, name)}
		id := c.space.ID()
		if users[id] = append(users[id], name); errors.Is(c.mayChangeTenant(), errPermissionDenied) {
			readOnly[id] = append(readOnly[id], name)
		}
	}
	for _, t := range tenants.Overlapping(prefix, adminpb.EntryEnd(prefix, false)) {
		d := &adminpb.Tenant{Id: t.Id, Name: t.Name, Prefix: t.Prefix, Users: users[t.Id], RetentionSeconds: t.RetentionSeconds, Removing: t.Removing}
		d.ReadOnlyUsers, d.Importing = readOnly[t.Id], t.Import != nil
		if l := t.Limit; l != nil {
			d.Limit = &adminpb.Limit{RequestsPerSecond: l.RequestsPerSecond, BytesPerSecond: l.BytesPerSecond, Watchers: l.Watchers, Leases: l.Leases}
		}
		d.MoveAllowed, d.Fenced = t.Departure.GetAllowed(), t.Departure.GetFenced()
		if h := t.History; h != nil {
			d.HistoryQuota = &adminpb.HistoryQuota{Bytes: h.Bytes, Refuse: h.Refuse}
		}
		if floors := a.guard.floors; floors != nil {
			d.Compacted = max(floors.Floor(tenants, t.Prefix, t.End()), a.router.LocalCompacted(), 0)
		}
		all = append(all, d)
	}
	return all
}

func (a adminTenants) Change(ctx context.Context, change *placementpb.TenantChange) error {
	c, err := a.guard.who(ctx)
	if err == nil {
		_, err = a.router.ChangeAuth(ctx, c.User, &placementpb.AuthChange{Change: &placementpb.AuthChange_Tenant{Tenant: change}})
	}
	return err
}

func (a adminTenants) Leases(ctx context.Context) ([]int64, error) {
	return a.router.Leasing().List(ctx)
}

func (a adminTenants) Listed(ctx context.Context) (*placementpb.LeaseListed, error) {
	return a.router.Leasing().Listed(ctx)
}

func (a adminTenants) Revoke(ctx context.Context, permit uint64, lease int64) error {
	if err := a.router.Leasing().Revoke(ctx, permit, lease, nil); !errors.Is(err, mvcc.ErrLeaseNotFound) {
		return err
	}
	return nil
}

func (a adminTenants) Delete(ctx context.Context, permit uint64, r *pb.DeleteRangeRequest) (int64, error) {
	res, err := a.router.Do(ctx, &mvcc.Request{DeleteRange: r, Permit: permit})
	if err != nil {
		return 0, err
	}
	return res.DeleteRange.Deleted, nil
}
