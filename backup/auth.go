package backup

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"unicode/utf8"

	"go.etcd.io/etcd/api/v3/authpb"

	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func exportAuth(s *auth.State) etcdfile.Auth {
	out := etcdfile.Auth{Enabled: s.Enabled(), Revision: s.Revision()}
	s.Users(func(u *auth.User) {
		out.Users = append(out.Users, &authpb.User{
			Name: []byte(u.Name), Password: u.Password, Roles: s.RolesOf(u),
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
	return out
}

// rootRole may be held by users while no such role exists.
const rootRole = "root"

// importAuth converts etcd's state of authentication. Hawser identifies users, roles and
// permissions by the auth revision that created them, which etcd does not record, so they are
// numbered in order. Permissions on empty intervals, which etcd 3.4 accepted and which allow
// nothing, are dropped.
func importAuth(in *etcdfile.Auth) (*auth.State, error) {
	all := &placementpb.AuthSnapshot{}
	last := auth.FirstRevision
	nextID := func() uint64 { last++; return last }
	roleIDs := map[string]uint64{rootRole: 0}
	valid := in.Revision < math.MaxInt64
	for _, r := range in.Roles {
		id := nextID()
		roleIDs[string(r.Name)] = id
		all.Roles = append(all.Roles, &placementpb.AuthRole{Id: id, Name: string(r.Name)})
		valid = valid && utf8.Valid(r.Name)
		for _, p := range r.KeyPermission {
			valid = valid && p.PermType >= authpb.Permission_READ && p.PermType <= authpb.Permission_READWRITE
			if interval := intervalOf(p); interval != nil {
				all.Permissions = append(all.Permissions, &placementpb.AuthPermission{
					RoleId: id, Id: nextID(), Interval: interval, Access: placementpb.AuthAccess(p.PermType),
				})
			}
		}
	}
	for _, u := range in.Users {
		user := &placementpb.AuthUser{Id: nextID(), Name: string(u.Name), Password: u.Password, NoPassword: u.GetOptions().GetNoPassword()}
		valid = valid && utf8.Valid(u.Name)
		for _, name := range slices.Compact(slices.Sorted(slices.Values(u.Roles))) {
			if id, exists := roleIDs[name]; exists {
				user.Roles = append(user.Roles, &placementpb.AuthHeldRole{Name: name, Id: id})
			}
		}
		all.Users = append(all.Users, user)
	}
	if !valid {
		return nil, fmt.Errorf("%w: a user or role has a name that is not UTF-8, or an unknown permission", etcdfile.ErrDamaged)
	}
	all.Header = &placementpb.AuthHeader{Enabled: in.Enabled, Revision: max(in.Revision, last), RootId: roleIDs[rootRole]}
	state, err := auth.FromSnapshot(all)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", etcdfile.ErrDamaged, err)
	}
	return state, nil
}

// intervalOf returns the keys of a permission, or nil if there are none.
func intervalOf(p *authpb.Permission) *placementpb.AuthInterval {
	key, end := p.Key, p.RangeEnd
	if len(key) == 0 && len(end) > 0 {
		key = []byte{0} // The smallest key.
	}
	if len(key) == 0 || len(end) > 0 && !bytes.Equal(end, []byte{0}) && bytes.Compare(key, end) >= 0 {
		return nil
	}
	return &placementpb.AuthInterval{Key: key, RangeEnd: end}
}
