package backup

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.etcd.io/etcd/api/v3/authpb"

	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// exportAuth converts the state to etcd's. A tenant's user has the tenant's role, or that of its readers, and no other, because
// its own have no effect.
func exportAuth(s *auth.State) etcdfile.Auth {
	out := etcdfile.Auth{Enabled: s.Enabled(), Revision: s.Revision()}
	tenants, readers := exportTenants(s), map[uint64]*authpb.Role{}
	s.Users(func(u *auth.User) {
		roles := s.RolesOf(u)
		if role := tenants[u.Tenant]; role != nil {
			if u.ReadOnly {
				if readers[u.Tenant] == nil {
					readers[u.Tenant] = readerRole(s, u.Tenant, role)
					out.Roles = append(out.Roles, readers[u.Tenant])
				}
				role = readers[u.Tenant]
			}
			roles = []string{string(role.Name)}
		}
		out.Users = append(out.Users, &authpb.User{
			Name: []byte(u.Name), Password: u.Password, Roles: roles,
			Options: &authpb.UserAddOptions{NoPassword: u.NoPassword},
		})
	})
	s.Roles(func(r *auth.Role) {
		role := &authpb.Role{Name: []byte(r.Name)}
		for _, p := range r.Permissions() {
			role.KeyPermission = append(role.KeyPermission, &authpb.Permission{
				PermType: authpb.Permission_Type(p.Access), Key: p.Interval.Key, RangeEnd: p.Interval.RangeEnd,
			})
		}
		out.Roles = append(out.Roles, role)
	})
	out.Roles = slices.AppendSeq(out.Roles, maps.Values(tenants)) // in any order: they are sorted next
	slices.SortFunc(out.Roles, func(a, b *authpb.Role) int { return bytes.Compare(a.Name, b.Name) })
	return out
}

// rootRole may be held by users while no such role exists.
const rootRole = "root"

// ImportAuth converts etcd's state of authentication, and warns of what it had to change. Hawser
// identifies users, roles and permissions by the auth revision that created them, which etcd does
// not record, so they are numbered in order.
func ImportAuth(in *etcdfile.Auth) (_ *auth.State, warnings []string, err error) {
	if in.Revision >= math.MaxInt64 {
		return nil, nil, fmt.Errorf("%w: its auth revision is out of range", etcdfile.ErrDamaged)
	}
	all := &placementpb.AuthSnapshot{}
	last := auth.FirstRevision
	nextID := func() uint64 { last++; return last }
	var dropped, renamed []string
	// roles is indexed by the names that etcd had.
	roles := map[string]*placementpb.AuthHeldRole{rootRole: {Name: rootRole}}
	// tenants has the id of the tenant that a role stands for. Without authentication it is only a role.
	tenants, lastTenant := map[string]uint64{}, uint64(0)
	readers := map[string]bool{}
	for i, name := range validNames(in.Roles, &renamed) {
		if id := importmark.UnknownNumber(in.Roles[i], readerField); id != 0 && in.Enabled {
			tenants[name], readers[name] = id, true
			continue
		}
		if t, err := tenantOfRole(in.Roles[i]); err != nil {
			return nil, nil, err
		} else if t != nil && in.Enabled {
			all.Tenants, tenants[name], lastTenant = append(all.Tenants, t), t.Id, max(lastTenant, t.Id)
			continue
		}
		r, id := in.Roles[i], nextID()
		roles[string(r.Name)] = &placementpb.AuthHeldRole{Name: name, Id: id}
		all.Roles = append(all.Roles, &placementpb.AuthRole{Id: id, Name: name})
		for _, p := range r.KeyPermission {
			if !coversKeys(p) {
				dropped = append(dropped, fmt.Sprintf("%.40q to %.40q in role %.40q", p.Key, p.RangeEnd, r.Name))
				continue
			}
			// Both servers store an unknown type, and it allows nothing.
			all.Permissions = append(all.Permissions, &placementpb.AuthPermission{
				RoleId: id, Id: nextID(), Interval: &placementpb.AuthInterval{Key: p.Key, RangeEnd: p.RangeEnd}, Access: placementpb.AuthAccess(p.PermType),
			})
		}
	}
	for i, name := range validNames(in.Users, &renamed) {
		u := in.Users[i]
		user := &placementpb.AuthUser{Id: nextID(), Name: name, Password: u.Password, NoPassword: u.GetOptions().GetNoPassword()}
		readOnly := false
		for _, name := range u.Roles {
			if role := roles[name]; role != nil {
				user.Roles = append(user.Roles, role)
			} else if id := tenants[name]; id != 0 && !slices.Contains(u.Roles, rootRole) &&
				slices.ContainsFunc(all.Tenants, func(t *placementpb.Tenant) bool { return t.Id == id }) { // etcd's users can delete a role
				user.Tenant, readOnly = id, readers[name]
			}
		}
		slices.SortFunc(user.Roles, func(a, b *placementpb.AuthHeldRole) int { return strings.Compare(a.Name, b.Name) })
		user.Roles = slices.Compact(user.Roles)
		if readOnly {
			user.ReadOnlyTenant, user.ReadOnlyRoles, user.Tenant, user.Roles = user.Tenant, user.Roles, 0, nil
		}
		all.Users = append(all.Users, user)
	}
	all.Header = &placementpb.AuthHeader{Enabled: in.Enabled, Revision: max(in.Revision, last), RootId: roles[rootRole].Id, LastTenant: lastTenant}
	state, err := auth.FromSnapshot(all)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: %w", etcdfile.ErrDamaged, err)
	}
	return state, slices.Concat(
		warning("Permissions that cover no key, and allowed nothing in etcd, were dropped", dropped),
		warning("Users and roles whose names are not UTF-8 were renamed", renamed),
	), nil
}

// coversKeys is false for the intervals that only older versions of etcd accept. An empty key is
// one of them whatever the range end, because etcd's permission check sorts it after all keys.
func coversKeys(p *authpb.Permission) bool {
	return len(p.Key) > 0 && (len(p.RangeEnd) == 0 || bytes.Equal(p.RangeEnd, []byte{0}) || bytes.Compare(p.Key, p.RangeEnd) < 0)
}

// validNames returns distinct UTF-8 names for all users or all roles. Other names, which etcd
// accepts up to 3.6, are escaped.
func validNames[T interface{ GetName() []byte }](all []T, renamed *[]string) []string {
	names, taken := make([]string, len(all)), make(map[string]bool, len(all))
	for i, one := range all {
		names[i] = string(one.GetName())
		taken[names[i]] = true
	}
	for i, old := range names {
		if utf8.ValidString(old) {
			continue
		}
		name := strconv.Quote(old)
		name = name[1 : len(name)-1]
		for taken[name] {
			name += "_"
		}
		names[i], taken[name] = name, true
		*renamed = append(*renamed, fmt.Sprintf("%.40q to %.120q", old, name))
	}
	return names
}
