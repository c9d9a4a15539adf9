package auth

import (
	"bytes"
	"encoding/base64"
	"slices"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Rows is the durable rows that a change sets and deletes.
type Rows struct {
	// Header is nil if it does not change.
	Header      *placementpb.AuthHeader
	Users       []*placementpb.AuthUser
	Roles       []*placementpb.AuthRole
	Permissions []*placementpb.AuthPermission
	Tenants     []*placementpb.Tenant
	// Dropped has the rows that are deleted, at least with their ids. It is nil if there are none.
	Dropped *placementpb.AuthSnapshot
}

// Apply returns the state after a change, and the rows that differ. A refusal is a
// *placementpb.AuthError; the state is not changed then. A change that changes nothing
// (to enable what is enabled, a role that is held) gives the state itself.
func (s *State) Apply(change *placementpb.AuthChange) (*State, Rows, error) {
	n, rows, err := s.apply(change)
	if n != s {
		n.endTokens(s, &rows, change.Personal)
	}
	return n, rows, err
}

// apply leaves the header of the rows to endTokens.
func (s *State) apply(change *placementpb.AuthChange) (*State, Rows, error) {
	switch c := change.GetChange().(type) {
	case *placementpb.AuthChange_Enable:
		return s.enable()
	case *placementpb.AuthChange_Disable:
		return s.disable()
	case *placementpb.AuthChange_AddUser:
		return s.addUser(c.AddUser)
	case *placementpb.AuthChange_DeleteUser:
		return s.deleteUser(c.DeleteUser.GetName())
	case *placementpb.AuthChange_SetPassword:
		return s.setPassword(c.SetPassword)
	case *placementpb.AuthChange_GrantRole:
		return s.grantRole(c.GrantRole.GetUser(), c.GrantRole.GetRole(), change.At)
	case *placementpb.AuthChange_RevokeRole:
		return s.revokeRole(c.RevokeRole.GetUser(), c.RevokeRole.GetRole())
	case *placementpb.AuthChange_AddRole:
		return s.addRole(c.AddRole.GetName())
	case *placementpb.AuthChange_DeleteRole:
		return s.deleteRole(c.DeleteRole.GetName())
	case *placementpb.AuthChange_GrantPermission:
		return s.grantPermission(c.GrantPermission, change.At)
	case *placementpb.AuthChange_RevokePermission:
		return s.revokePermission(c.RevokePermission)
	case *placementpb.AuthChange_Tenant:
		return s.changeTenant(c.Tenant, change.At)
	}
	return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_INVALID_MANAGEMENT)
}

func (s *State) refuse(why placementpb.AuthRefusal) (*State, Rows, error) {
	return s, Rows{}, refusal(why)
}

// next returns a copy at the next revision, to be changed.
func (s *State) next() *State {
	n := s.clone()
	n.revision++
	return n
}

func (s *State) header() *placementpb.AuthHeader {
	return &placementpb.AuthHeader{Enabled: s.enabled, Revision: s.revision, RootId: s.rootID, LastTenant: s.lastTenant, PersonalSince: s.personalSince}
}

func (s *State) enable() (*State, Rows, error) {
	if s.enabled {
		return s, Rows{}, nil
	}
	u := s.User(root)
	if u == nil {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_ROOT_USER_MISSING)
	}
	if !s.IsRoot(u) {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_ROOT_ROLE_MISSING)
	}
	n := s.clone() // at the same revision (etcd/A6)
	n.enabled = true
	return n, Rows{}, nil
}

func (s *State) disable() (*State, Rows, error) {
	if !s.enabled {
		return s, Rows{}, nil
	}
	if s.tenants.Len() > 0 {
		return s, Rows{}, conflict("authentication cannot be disabled while tenants exist; remove them first")
	}
	n := s.next()
	n.enabled = false
	return n, Rows{}, nil
}

func (s *State) addUser(c *placementpb.AuthAddUser) (*State, Rows, error) {
	if c.GetName() == "" {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_USER_EMPTY)
	}
	if !utf8.ValidString(c.Name) { // it could not be written
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_INVALID_MANAGEMENT)
	}
	if s.User(c.Name) != nil {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_USER_EXISTS)
	}
	return s.putPassword(User{ID: s.revision + 1, Name: c.Name, NoPassword: c.NoPassword}, c.Hash)
}

func (s *State) deleteUser(name string) (*State, Rows, error) {
	if s.enabled && name == root {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_INVALID_MANAGEMENT)
	}
	u := s.User(name)
	if u == nil {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_USER_NOT_FOUND)
	}
	n := s.next()
	n.users.Delete(u)
	return n, Rows{Dropped: &placementpb.AuthSnapshot{Users: []*placementpb.AuthUser{{Id: u.ID}}}}, nil
}

func (s *State) setPassword(c *placementpb.AuthSetPassword) (*State, Rows, error) {
	u := s.User(c.GetName())
	if u == nil {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_USER_NOT_FOUND)
	}
	return s.putPassword(*u, c.Hash)
}

// putPassword returns the next state, which has the user with a hash that is given in base64, if it may have one.
func (s *State) putPassword(u User, hash string) (_ *State, _ Rows, err error) {
	if u.Password = nil; !u.NoPassword {
		if u.Password, err = base64.StdEncoding.DecodeString(hash); err != nil {
			return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_NO_PASSWORD)
		}
	}
	n := s.next()
	return n, n.setUser(&u), nil
}

func (s *State) grantRole(user, role string, date int64) (*State, Rows, error) {
	u := s.User(user)
	if u == nil {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_USER_NOT_FOUND)
	}
	id := s.rootID
	if t := s.tenants.ByID(u.Tenant); t != nil && role == root {
		return s, Rows{}, conflict("user %q belongs to tenant %q, and so cannot have the role root", user, t.Name)
	}
	if role != root { // it needs no role of that name (etcd/A9)
		r := s.Role(role)
		if r == nil {
			return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_ROLE_NOT_FOUND)
		}
		id = r.ID
	}
	if s.HasRole(u, role) {
		return s, Rows{}, nil
	}
	n := s.next()
	changed := *u
	changed.held = s.current(u, "")
	// All of a user's grants share this date, so a role that adds no reads leaves it to those that exist.
	if u.Tenant == 0 && (s.roleReads(role) || !slices.ContainsFunc(s.RolesOf(u), s.roleReads)) {
		changed.since = date
	}
	at, _ := changed.find(role)
	changed.held = slices.Insert(changed.held, at, &placementpb.AuthHeldRole{Name: role, Id: id})
	return n, n.setUser(&changed), nil
}

// current returns the roles that the user holds, but for one.
func (s *State) current(u *User, but string) []*placementpb.AuthHeldRole {
	return slices.DeleteFunc(slices.Clone(u.held), func(h *placementpb.AuthHeldRole) bool { return !s.holds(h) || h.Name == but })
}

func (s *State) revokeRole(user, role string) (*State, Rows, error) {
	if s.enabled && user == root && role == root {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_INVALID_MANAGEMENT)
	}
	u := s.User(user)
	if u == nil {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_USER_NOT_FOUND)
	}
	if !s.HasRole(u, role) {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_ROLE_NOT_GRANTED)
	}
	n := s.next()
	changed := *u
	changed.held = s.current(u, role)
	return n, n.setUser(&changed), nil
}

func (s *State) addRole(name string) (*State, Rows, error) {
	if name == "" {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_ROLE_EMPTY)
	}
	if !utf8.ValidString(name) {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_INVALID_MANAGEMENT)
	}
	if s.Role(name) != nil {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_ROLE_EXISTS)
	}
	n := s.next()
	r := &Role{ID: n.revision, Name: name}
	if name == root {
		r.ID = s.rootID
	}
	n.roles.ReplaceOrInsert(r)
	return n, Rows{Roles: []*placementpb.AuthRole{{Id: r.ID, Name: name}}}, nil
}

func (s *State) deleteRole(name string) (*State, Rows, error) {
	if s.enabled && name == root {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_INVALID_MANAGEMENT)
	}
	r := s.Role(name)
	if r == nil {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_ROLE_NOT_FOUND)
	}
	n := s.next()
	n.roles.Delete(r)
	if name == root {
		n.rootID = n.revision
	}
	return n, Rows{Dropped: &placementpb.AuthSnapshot{Roles: []*placementpb.AuthRole{{Id: r.ID}}, Permissions: r.permissions}}, nil
}

func (s *State) grantPermission(c *placementpb.AuthGrantPermission, date int64) (*State, Rows, error) {
	if c.GetInterval() == nil {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_PERMISSION_NOT_GIVEN)
	}
	if !grantable(c.Interval) {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_INVALID_MANAGEMENT)
	}
	r := s.Role(c.Role)
	if r == nil {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_ROLE_NOT_FOUND)
	}
	n := s.next()
	p := &placementpb.AuthPermission{RoleId: r.ID, Id: n.revision, Interval: proto.CloneOf(c.Interval), Access: c.Access, Since: date}
	changed := *r
	// As etcd does: the first permission of the key is replaced if it is for the same
	// interval; another one goes behind those of its key.
	at := r.placeOf(p.Interval.Key)
	if at < len(r.permissions) && sameInterval(r.permissions[at].Interval, p.Interval) {
		p.Id = r.permissions[at].Id
		if old := r.permissions[at]; allowsReads(old) && old.Since != 0 {
			p.Since = old.Since
		}
		changed.permissions = slices.Clone(r.permissions)
		changed.permissions[at] = p
	} else {
		for at < len(r.permissions) && bytes.Equal(r.permissions[at].Interval.Key, p.Interval.Key) {
			at++
		}
		changed.permissions = slices.Insert(slices.Clone(r.permissions), at, p)
	}
	n.roles.ReplaceOrInsert(&changed)
	return n, Rows{Permissions: []*placementpb.AuthPermission{p}}, nil
}

func (s *State) revokePermission(c *placementpb.AuthRevokePermission) (*State, Rows, error) {
	r := s.Role(c.GetRole())
	if r == nil {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_ROLE_NOT_FOUND)
	}
	changed := *r
	changed.permissions = nil
	var dropped []*placementpb.AuthPermission
	for _, p := range r.permissions {
		if sameInterval(p.Interval, c.Interval) {
			dropped = append(dropped, p)
		} else {
			changed.permissions = append(changed.permissions, p)
		}
	}
	if dropped == nil {
		return s.refuse(placementpb.AuthRefusal_AUTH_REFUSAL_PERMISSION_NOT_GRANTED)
	}
	n := s.next()
	n.roles.ReplaceOrInsert(&changed)
	return n, Rows{Dropped: &placementpb.AuthSnapshot{Permissions: dropped}}, nil
}

// setUser puts a user into a state that is being made, and returns its row.
func (s *State) setUser(u *User) Rows {
	s.users.ReplaceOrInsert(u)
	return Rows{Users: []*placementpb.AuthUser{u.row()}}
}

func sameInterval(a, b *placementpb.AuthInterval) bool {
	return bytes.Equal(a.GetKey(), b.GetKey()) && bytes.Equal(a.GetRangeEnd(), b.GetRangeEnd())
}
