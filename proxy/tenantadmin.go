package proxy

import (
	"cmp"
	"context"
	"errors"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admin"
	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/router"
)

// adminTenants implements admin.Tenants.
type adminTenants struct {
	guard  *Guard
	router *router.Router
	// storage is nil on a server that serves no backups.
	storage BackupStorage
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

// Users returns the users without the role root.
func (a adminTenants) Users() (all []admin.User) {
	v := a.guard.auth.View()
	known, ok := v.(TenantView)
	if !ok {
		return nil
	}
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
		c := caller{view: v, Identity: auth.Identity{User: name, Revision: v.Revision()}, space: spaceOf(v, name)}
		u := admin.User{Name: name, ID: known.UserID(name), Tenant: c.space.ID(), ReadOnly: errors.Is(c.mayChangeTenant(), errPermissionDenied)}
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
	return a.scan(ctx, t, func(BackupSource) int64 { return math.MaxInt64 }, func(key, row []byte) error {
		if err := cmp.Or(ctx.Err(), v.DecodeRow(key, row)); err != nil || v.Tombstone {
			return err
		}
		visit(&v)
		return nil
	})
}

// Unused reports whether a prefix has no version above its floor.
func (a adminTenants) Unused(ctx context.Context, t *placementpb.Tenant) (bool, error) {
	floor := func(source BackupSource) int64 {
		tenants, all := source.Floors(router.Point{Revision: math.MaxInt64})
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
func (a adminTenants) scan(ctx context.Context, t *placementpb.Tenant, floor func(BackupSource) int64, visit func(key, row []byte) error) error {
	if a.storage == nil {
		return errors.New("this server cannot scan a prefix")
	}
	source := a.storage.BackupSource()
	_, pinned, err := source.Keyspace.PinSpan(ctx, source.LocalPin, t.Prefix, t.End(), func() int64 { return floor(source) })
	if err != nil {
		return err
	}
	defer pinned.Close() // It only reads.
	return pinned.Each(visit)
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
