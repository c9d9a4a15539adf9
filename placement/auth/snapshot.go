package auth

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Snapshot returns the state as a whole. The caller must not change what is in it.
func (s *State) Snapshot() *placementpb.AuthSnapshot {
	all := &placementpb.AuthSnapshot{Header: s.header(), Tenants: s.tenants.All()}
	s.Roles(func(r *Role) {
		all.Roles = append(all.Roles, &placementpb.AuthRole{Id: r.ID, Name: r.Name})
		all.Permissions = append(all.Permissions, r.permissions...)
	})
	s.Users(func(u *User) { all.Users = append(all.Users, u.row()) })
	return all
}

// row returns the durable row of a user.
func (u *User) row() *placementpb.AuthUser {
	row := &placementpb.AuthUser{Id: u.ID, Name: u.Name, Password: u.Password, NoPassword: u.NoPassword, Tenant: u.Tenant, Since: u.since, Changed: u.changed, Roles: u.held}
	if u.ReadOnly {
		row.ReadOnlyTenant, row.ReadOnlyRoles, row.Tenant, row.Roles = row.Tenant, row.Roles, 0, nil
	}
	return row
}

// FromSnapshot makes a state of a snapshot, which it owns then, and verifies it. Its rows may be in any order.
// nil gives the state of a new cluster.
func FromSnapshot(all *placementpb.AuthSnapshot) (*State, error) {
	s := New()
	if h := all.GetHeader(); h != nil {
		if h.Revision < FirstRevision || h.RootId > h.Revision {
			return nil, fmt.Errorf("auth revision %d, root %d", h.Revision, h.RootId)
		}
		s.enabled, s.revision, s.rootID, s.lastTenant, s.personalSince = h.Enabled, h.Revision, h.RootId, h.LastTenant, h.PersonalSince
	}
	if err := cmp.Or(s.loadRoles(all.GetRoles(), all.GetPermissions()), s.loadUsers(all.GetUsers())); err != nil {
		return nil, err
	}
	if u := s.User(root); s.enabled && (u == nil || !s.IsRoot(u)) {
		return nil, errors.New("authentication is on without root")
	}
	if err := s.loadTenants(all.GetTenants()); err != nil {
		return nil, err
	}
	return s, nil
}

func (s *State) loadRoles(roles []*placementpb.AuthRole, permissions []*placementpb.AuthPermission) error {
	byID := make(map[uint64]*Role, len(roles))
	for _, row := range roles {
		r := &Role{ID: row.Id, Name: row.Name}
		if _, twice := s.roles.ReplaceOrInsert(r); twice || r.Name == "" || byID[r.ID] != nil {
			return fmt.Errorf("role %q, id %d", r.Name, r.ID)
		}
		if r.ID > s.revision || r.Name == root && r.ID != s.rootID {
			return fmt.Errorf("role %q has id %d at auth revision %d", r.Name, r.ID, s.revision)
		}
		byID[r.ID] = r
	}
	for _, p := range permissions {
		r := byID[p.RoleId]
		if r == nil || p.Interval == nil || !grantable(p.Interval) || p.Id > s.revision {
			return fmt.Errorf("permission %d of role %d on %v at auth revision %d", p.Id, p.RoleId, p.Interval, s.revision)
		}
		r.permissions = append(r.permissions, p)
	}
	s.Roles(func(r *Role) { sortPermissions(r.permissions) })
	return nil
}

func (s *State) loadUsers(users []*placementpb.AuthUser) error {
	ids := make(map[uint64]bool, len(users))
	for _, row := range users {
		u := &User{ID: row.Id, Name: row.Name, Password: row.Password, NoPassword: row.NoPassword, Tenant: row.Tenant, since: row.Since, changed: row.Changed, held: row.Roles}
		if row.ReadOnlyTenant != 0 {
			u.ReadOnly, u.Tenant, u.held = true, row.ReadOnlyTenant, row.ReadOnlyRoles
		}
		for i, h := range u.held {
			if i > 0 && u.held[i-1].Name >= h.Name {
				return fmt.Errorf("user %q with roles that do not ascend", u.Name)
			}
		}
		if _, twice := s.users.ReplaceOrInsert(u); twice || ids[u.ID] || u.Name == "" {
			return fmt.Errorf("user %q, id %d", u.Name, u.ID)
		}
		if u.ID > s.revision {
			return fmt.Errorf("user with id %d at auth revision %d", u.ID, s.revision)
		}
		ids[u.ID] = true
	}
	return nil
}
