package auth

import (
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
	row := &placementpb.AuthUser{Id: u.ID, Name: u.Name, Password: u.Password, NoPassword: u.NoPassword, Tenant: u.Tenant, Since: u.since, Changed: u.changed}
	for _, h := range u.held {
		row.Roles = append(row.Roles, &placementpb.AuthHeldRole{Name: h.name, Id: h.id})
	}
	if u.ReadOnly {
		row.ReadOnlyTenant, row.ReadOnlyRoles, row.Tenant, row.Roles = row.Tenant, row.Roles, 0, nil
	}
	return row
}

// Loader makes a state of its rows: the header, then roles, permissions and users in
// any order, a role before its permissions. It owns the rows.
type Loader struct {
	s *State
	// roles by id, for their permissions; users have ids of their own.
	roles   map[uint64]*Role
	ids     map[uint64]struct{}
	tenants []*placementpb.Tenant
}

// NewLoader returns a loader without rows.
func NewLoader() *Loader {
	return &Loader{s: New(), roles: map[uint64]*Role{}, ids: map[uint64]struct{}{}}
}

// Header takes the header.
func (l *Loader) Header(h *placementpb.AuthHeader) error {
	if h.Revision < FirstRevision || h.RootId > h.Revision {
		return fmt.Errorf("auth revision %d, root %d", h.Revision, h.RootId)
	}
	l.s.enabled, l.s.revision, l.s.rootID = h.Enabled, h.Revision, h.RootId
	l.s.lastTenant, l.s.personalSince = h.LastTenant, h.PersonalSince
	return nil
}

// Role takes a role.
func (l *Loader) Role(r *placementpb.AuthRole) error {
	role := &Role{ID: r.Id, Name: r.Name}
	if _, twice := l.s.roles.ReplaceOrInsert(role); twice || r.Name == "" || l.roles[r.Id] != nil {
		return fmt.Errorf("role %q, id %d", r.Name, r.Id)
	}
	l.roles[r.Id] = role
	return nil
}

// Permission takes a permission of a role, after those with lower ids.
func (l *Loader) Permission(p *placementpb.AuthPermission) error {
	r := l.roles[p.RoleId]
	if r == nil || p.Interval == nil || !grantable(p.Interval) {
		return fmt.Errorf("permission %d of role %d on %v", p.Id, p.RoleId, p.Interval)
	}
	r.permissions = append(r.permissions, p)
	return nil
}

// User takes a user.
func (l *Loader) User(row *placementpb.AuthUser) error {
	u := &User{ID: row.Id, Name: row.Name, Password: row.Password, NoPassword: row.NoPassword, Tenant: row.Tenant, since: row.Since, changed: row.Changed}
	roles := row.Roles
	if row.ReadOnlyTenant != 0 {
		u.ReadOnly, u.Tenant, roles = true, row.ReadOnlyTenant, row.ReadOnlyRoles
	}
	for i, h := range roles {
		if i > 0 && roles[i-1].Name >= h.Name {
			return fmt.Errorf("user %q with roles that do not ascend", row.Name)
		}
		u.held = append(u.held, heldRole{h.Name, h.Id})
	}
	_, twice := l.s.users.ReplaceOrInsert(u)
	if _, used := l.ids[row.Id]; twice || used || row.Name == "" {
		return fmt.Errorf("user %q, id %d", row.Name, row.Id)
	}
	l.ids[row.Id] = struct{}{}
	return nil
}

// Tenant takes a tenant, which State verifies.
func (l *Loader) Tenant(t *placementpb.Tenant) { l.tenants = append(l.tenants, t) }

// State returns the state of the rows; of none it is that of a new cluster. The
// loader is not used after.
func (l *Loader) State() (*State, error) {
	s := l.s
	for _, r := range l.roles {
		sortPermissions(r.permissions)
		want := r.ID
		if r.Name == root {
			want = s.rootID
		}
		if r.ID > s.revision || r.ID != want {
			return nil, fmt.Errorf("role %q has id %d at auth revision %d", r.Name, r.ID, s.revision)
		}
		for _, p := range r.permissions {
			if p.Id > s.revision {
				return nil, fmt.Errorf("role %q has permission %d at auth revision %d", r.Name, p.Id, s.revision)
			}
		}
	}
	for id := range l.ids {
		if id > s.revision {
			return nil, fmt.Errorf("user with id %d at auth revision %d", id, s.revision)
		}
	}
	if u := s.User(root); s.enabled && (u == nil || !s.IsRoot(u)) {
		return nil, fmt.Errorf("authentication is on without root")
	}
	if err := s.loadTenants(l.tenants); err != nil {
		return nil, err
	}
	return s, nil
}

// FromSnapshot makes a state of a snapshot, which it owns then; nil gives that of a
// new cluster.
func FromSnapshot(all *placementpb.AuthSnapshot) (*State, error) {
	l := NewLoader()
	for _, t := range all.GetTenants() {
		l.Tenant(t)
	}
	if h := all.GetHeader(); h != nil {
		if err := l.Header(h); err != nil {
			return nil, err
		}
	}
	for _, r := range all.GetRoles() {
		if err := l.Role(r); err != nil {
			return nil, err
		}
	}
	for _, p := range all.GetPermissions() {
		if err := l.Permission(p); err != nil {
			return nil, err
		}
	}
	for _, u := range all.GetUsers() {
		if err := l.User(u); err != nil {
			return nil, err
		}
	}
	return l.State()
}
