package meta

import (
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Auth returns the users, roles, permissions and tenants, which are immutable. Package auth has their rules.
func (s *State) Auth() *auth.State { return s.auth }

// changeAuth also drops what belongs to a deleted user or tenant, and takes the state of a tenant's move (R19).
// That is not part of the auth state, which backups and followers copy.
func (s *State) changeAuth(e *entry, c *placementpb.AuthChange) error {
	next, rows, err := s.auth.Apply(c)
	if err != nil {
		return e.invalid("change of authentication: %v", err)
	}
	s.auth = next
	s.dropLimit(e, c.GetDeleteUser().GetName())
	s.dropFloor(e, c)
	switch tenant, move := s.Moves.Apply(c); {
	case move != nil:
		e.set(rowKey(moveRow, tenant), move)
	case tenant != 0:
		e.drop(rowKey(moveRow, tenant))
	}
	authRows(&placementpb.AuthSnapshot{Header: rows.Header, Tenants: rows.Tenants, Users: rows.Users, Roles: rows.Roles, Permissions: rows.Permissions}, e.set)
	e.dropAuth(rows.Dropped)
	return nil
}

// replaceAuth takes the auth state of a follower's source.
func (s *State) replaceAuth(e *entry, users *auth.State) {
	e.dropAuth(s.auth.Snapshot())
	authRows(users.Snapshot(), e.set)
	s.auth = users
	for _, l := range s.policy.Limits {
		if users.User(l.User) == nil {
			s.dropLimit(e, l.User)
		}
	}
}

func (e *entry) dropAuth(rows *placementpb.AuthSnapshot) {
	authRows(rows, func(key []byte, _ proto.Message) { e.drop(key) })
}

// authRows visits the rows of an auth state, or of a part of one, which may be nil.
func authRows(all *placementpb.AuthSnapshot, visit func(key []byte, m proto.Message)) {
	if all.GetHeader() != nil {
		visit(rowKey(authRow), all.Header)
	}
	for _, t := range all.GetTenants() {
		visit(rowKey(tenantRow, t.Id), t)
	}
	for _, u := range all.GetUsers() {
		visit(rowKey(userRow, u.Id), u)
	}
	for _, r := range all.GetRoles() {
		visit(rowKey(roleRow, r.Id), r)
	}
	for _, p := range all.GetPermissions() {
		visit(rowKey(permissionRow, p.RoleId, p.Id), p)
	}
}
