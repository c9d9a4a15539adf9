package tenantapi

import (
	"cmp"
	"context"
	"errors"
	"math"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/admin"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/router"
)

// Admin returns the admin service's view of the tenants.
func (g *Gates) Admin() admin.Tenants { return adminTenants{g.Config} }

// adminTenants implements admin.Tenants.
type adminTenants struct{ *proxy.Config }

func (a adminTenants) Current() (*placementpb.TenantSet, uint64) {
	v := a.Guard.View()
	return v.Tenants(), v.Permit()
}

// compactedOf returns a tenant's compacted revision. After a revision bump, the cluster's is above its floor.
func compactedOf(c *proxy.Config, tenants *placementpb.TenantSet, t *placementpb.Tenant) int64 {
	return max(c.Guard.Floor(tenants, t.Prefix, t.End()), c.Router.LocalCompacted(), 0)
}

// Describe returns the tenants that overlap a prefix.
func (a adminTenants) Describe(prefix []byte) (all []*adminpb.Tenant) {
	v := a.Guard.View()
	tenants := v.Tenants()
	if tenants == nil {
		return nil
	}
	users, readOnly := map[uint64][]string{}, map[uint64][]string{}
	for _, name := range v.Users() {
		c := guard.CallerAt(v, name)
		id := c.Space.ID()
		users[id] = append(users[id], name)
		if errors.Is(c.MayChangeTenant(), guard.ErrPermissionDenied) {
			readOnly[id] = append(readOnly[id], name)
		}
	}
	for _, t := range tenants.Overlapping(prefix, rangepb.PrefixSpan(prefix).End) {
		d := &adminpb.Tenant{Id: t.Id, Name: t.Name, Prefix: t.Prefix, Users: users[t.Id], RetentionSeconds: t.RetentionSeconds, Removing: t.Removing}
		d.ReadOnlyUsers, d.Importing = readOnly[t.Id], t.Import != nil
		if l := t.Limit; l != nil {
			d.Limit = &adminpb.Limit{RequestsPerSecond: l.RequestsPerSecond, BytesPerSecond: l.BytesPerSecond, Watchers: l.Watchers, Leases: l.Leases}
		}
		d.MoveAllowed, d.Fenced = t.Departure.GetAllowed(), t.Departure.GetFenced()
		if h := t.History; h != nil {
			d.HistoryQuota = &adminpb.HistoryQuota{Bytes: h.Bytes, Refuse: h.Refuse}
		}
		d.Compacted = compactedOf(a.Config, tenants, t)
		all = append(all, d)
	}
	return all
}

// Users returns the users without the role root.
func (a adminTenants) Users() (all []admin.User) {
	v := a.Guard.View()
	keysOf := map[string][]*placementpb.AuthInterval{}
	for _, role := range v.Roles() {
		permissions, _ := v.PermissionsOf(role)
		for _, p := range permissions {
			keysOf[role] = append(keysOf[role], p.Interval)
		}
	}
	for _, name := range v.Users() {
		if v.Admin(name) == nil {
			continue
		}
		c := guard.CallerAt(v, name)
		u := admin.User{Name: name, ID: v.UserID(name), Tenant: c.Space.ID(), ReadOnly: errors.Is(c.MayChangeTenant(), guard.ErrPermissionDenied)}
		roles, _ := v.RolesOf(name)
		for _, role := range roles {
			u.Keys = append(u.Keys, keysOf[role])
		}
		all = append(all, u)
	}
	return all
}

// LiveKeys visits the keys under a tenant's prefix.
func (a adminTenants) LiveKeys(ctx context.Context, t *placementpb.Tenant, visit func(*mvcc.Version)) error {
	var v mvcc.Version
	return a.scan(ctx, t, func() int64 { return math.MaxInt64 }, func(key, row []byte) error {
		if err := cmp.Or(ctx.Err(), v.DecodeRow(key, row)); err != nil || v.Tombstone {
			return err
		}
		visit(&v)
		return nil
	})
}

// Unused reports whether a prefix has no version above its floor.
func (a adminTenants) Unused(ctx context.Context, t *placementpb.Tenant) (bool, error) {
	floor := func() int64 {
		tenants, all := a.Backups.Floors(router.Point{Revision: math.MaxInt64})
		return all.ByKey(tenants).Highest(t.Prefix, t.End())
	}
	found := errors.New("the prefix has a version")
	err := a.scan(ctx, t, floor, func(_, _ []byte) error { return found })
	if errors.Is(err, found) {
		return false, nil
	}
	return err == nil, err
}

// scan visits the version rows under a tenant's prefix that a compaction at a floor keeps.
func (a adminTenants) scan(ctx context.Context, t *placementpb.Tenant, floor func() int64, visit func(key, row []byte) error) error {
	_, pinned, err := a.Backups.Keyspace.PinSpan(ctx, a.Backups.LocalPin, t.Prefix, t.End(), floor)
	if err != nil {
		return err
	}
	defer pinned.Close() // It only reads.
	return pinned.Each(visit)
}

func (a adminTenants) Change(ctx context.Context, change *placementpb.TenantChange) error {
	c, err := a.Guard.Who(ctx)
	if err == nil {
		_, err = a.Router.ChangeAuth(ctx, c.User, &placementpb.AuthChange{Change: &placementpb.AuthChange_Tenant{Tenant: change}})
	}
	return err
}

func (a adminTenants) Listed(ctx context.Context) (*placementpb.LeaseListed, error) {
	return a.Router.ListLeases(ctx)
}

func (a adminTenants) Revoke(ctx context.Context, permit uint64, lease int64) error {
	if _, err := a.Router.RevokeLease(ctx, permit, lease, nil); !errors.Is(err, mvcc.ErrLeaseNotFound) {
		return err
	}
	return nil
}
