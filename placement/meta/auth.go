package meta

import (
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// authentication is the part with users, roles, permissions and tenants; package auth has
// its rules. Without a row it is that of a cluster in which nothing was changed.
type authentication struct {
	state *auth.State
	// loading takes the rows at a start, until check.
	loading *auth.Loader
	// changed is told of each applied change.
	changed func(*entry, *placementpb.AuthChange)
}

// Auth returns the state of authentication, which is immutable.
func (s *State) Auth() *auth.State { return s.authentication.state }

func (a *authentication) apply(e *entry, cmd *placementpb.MetaCommand) (mine bool, err error) {
	c, ok := cmd.Command.(*placementpb.MetaCommand_Auth)
	if !ok {
		return false, nil
	}
	next, rows, err := a.state.Apply(c.Auth)
	if err != nil {
		return true, e.invalid("change of authentication: %v", err)
	}
	a.state = next
	a.changed(e, c.Auth)
	if rows.Header != nil {
		e.set(rowKey(authRow), rows.Header)
	}
	for _, u := range rows.Users {
		e.set(rowKey(userRow, u.Id), u)
	}
	for _, r := range rows.Roles {
		e.set(rowKey(roleRow, r.Id), r)
	}
	for _, p := range rows.Permissions {
		e.set(rowKey(permissionRow, p.RoleId, p.Id), p)
	}
	for _, t := range rows.Tenants {
		e.set(rowKey(tenantRow, t.Id), t)
	}
	for _, id := range rows.DroppedTenants {
		e.drop(rowKey(tenantRow, id))
	}
	for _, id := range rows.DroppedUsers {
		e.drop(rowKey(userRow, id))
	}
	for _, id := range rows.DroppedRoles {
		e.drop(rowKey(roleRow, id))
	}
	for _, p := range rows.DroppedPermissions {
		e.drop(rowKey(permissionRow, p.Role, p.Permission))
	}
	return true, nil
}

// rows: roles are loaded before their permissions, for 'o' sorts before 'p'.
func (a *authentication) rows() []rowKind {
	return []rowKind{
		{authRow, 0, func(r *row) error {
			m := &placementpb.AuthHeader{}
			if err := r.decode(m); err != nil {
				return err
			}
			return r.loaded(a.loading.Header(m))
		}},
		{roleRow, 1, func(r *row) error {
			m := &placementpb.AuthRole{}
			if err := r.decode(m); err != nil {
				return err
			}
			if m.Id != r.ids[0] {
				return r.corrupt("role %d", m.Id)
			}
			return r.loaded(a.loading.Role(m))
		}},
		{permissionRow, 2, func(r *row) error {
			m := &placementpb.AuthPermission{}
			if err := r.decode(m); err != nil {
				return err
			}
			if m.RoleId != r.ids[0] || m.Id != r.ids[1] {
				return r.corrupt("permission %d of role %d", m.Id, m.RoleId)
			}
			return r.loaded(a.loading.Permission(m))
		}},
		{tenantRow, 1, func(r *row) error {
			m := &placementpb.Tenant{}
			if err := r.decode(m); err != nil {
				return err
			}
			if m.Id != r.ids[0] {
				return r.corrupt("tenant %d", m.Id)
			}
			a.loading.Tenant(m)
			return nil
		}},
		{userRow, 1, func(r *row) error {
			m := &placementpb.AuthUser{}
			if err := r.decode(m); err != nil {
				return err
			}
			if m.Id != r.ids[0] {
				return r.corrupt("user %d", m.Id)
			}
			return r.loaded(a.loading.User(m))
		}},
	}
}

// loaded says what a part found wrong with a row.
func (r *row) loaded(err error) error {
	if err != nil {
		return r.corrupt("%v", err)
	}
	return nil
}

func (a *authentication) check() error {
	s, err := a.loading.State()
	if err != nil {
		return corruptState("authentication: %v", err)
	}
	a.state = s
	return nil
}
