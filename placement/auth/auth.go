// Package auth is the state of authentication: whether it is on, users, roles and their
// permissions, tenants, and who may do what (etcd/A1 to etcd/A12, R15). It is a part of the
// replicated state of the meta group (placement/meta); the sequencer judges changes
// on a state of its own, and each node has one that follows the cuts (Copy).
//
// A State is an immutable value; Apply is a function of (state, change) that gives
// the next one. The package hashes no password, knows no token, and reads no clock.
package auth

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/google/btree"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// root is the user without whom authentication cannot be on, and the role that may
// do everything.
const root = "root"

// FirstRevision is the auth revision when nothing was ever changed (etcd/A6).
const FirstRevision uint64 = 1

// State is the state of authentication at one auth revision. It is immutable; one
// that Apply returns shares with the one before what is the same, so a change costs
// what it changes.
//
// Every change but AuthEnable raises the revision by one. So does AuthDisable: two
// states in which authentication is on, and which differ, have different revisions.
type State struct {
	enabled  bool
	revision uint64
	// rootID is the id of the role root. Users may hold that role while there is no
	// such role; to delete it takes it from them, so it has another id then.
	rootID uint64
	users  *btree.BTreeG[*User]
	roles  *btree.BTreeG[*Role]
	// tenants is nil while there are none. lastTenant is the highest id that one has had.
	tenants    *placementpb.TenantSet
	lastTenant uint64
	// personalSince, unless 0, is the oldest revision of a token that may still be good.
	personalSince uint64
}

// User is a user; immutable.
type User struct {
	// ID is the auth revision that made the user.
	ID   uint64
	Name string
	// Password is its hash.
	Password []byte
	// NoPassword: the user cannot authenticate with a password.
	NoPassword bool
	// Tenant is the id of its tenant, or 0. The roles of a tenant's user have no effect.
	Tenant uint64
	// ReadOnly: it may change nothing of its tenant.
	ReadOnly bool
	// since is the date at which it last got a role that may add reads, or joined or left a tenant.
	since int64
	// changed is the revision of its last change while personalSince was set. Its older tokens have ended.
	changed uint64
	// held are the roles granted, by name. Those that are not the state's (by id) are
	// of roles that were deleted: so to delete a role costs nothing for its users.
	held []*placementpb.AuthHeldRole
}

// Role is a role; immutable.
type Role struct {
	// ID is the auth revision that made the role; that of root is State.rootID.
	ID   uint64
	Name string
	// permissions by key. As in etcd, two may be for the same interval: those of one
	// key are in the order in which they came.
	permissions []*placementpb.AuthPermission
}

// Permissions returns the role's permissions by key. The caller must not change
// them.
func (r *Role) Permissions() []*placementpb.AuthPermission { return r.permissions }

// degree makes nodes of a few cache lines.
const degree = 16

// New returns the state of a new cluster: authentication is off.
func New() *State {
	return &State{
		revision: FirstRevision,
		users:    btree.NewG(degree, func(a, b *User) bool { return a.Name < b.Name }),
		roles:    btree.NewG(degree, func(a, b *Role) bool { return a.Name < b.Name }),
	}
}

// Enabled says whether authentication is on.
func (s *State) Enabled() bool { return s.enabled }

// Revision is the auth revision.
func (s *State) Revision() uint64 { return s.revision }

// Permit is what a request that was checked on this state carries (R9): the auth
// revision, or 0 if authentication is off.
func (s *State) Permit() uint64 {
	if !s.enabled {
		return 0
	}
	return s.revision
}

// String names the state in errors.
func (s *State) String() string {
	return fmt.Sprintf("auth enabled=%v revision=%d users=%d roles=%d", s.enabled, s.revision, s.users.Len(), s.roles.Len())
}

// User returns the user, nil if there is none.
func (s *State) User(name string) *User {
	u, _ := s.users.Get(&User{Name: name})
	return u
}

// Role returns the role, nil if there is none.
func (s *State) Role(name string) *Role {
	r, _ := s.roles.Get(&Role{Name: name})
	return r
}

// Users calls f for each user, by name.
func (s *State) Users(f func(*User)) {
	s.users.Ascend(func(u *User) bool { f(u); return true })
}

// Roles calls f for each role, by name.
func (s *State) Roles(f func(*Role)) {
	s.roles.Ascend(func(r *Role) bool { f(r); return true })
}

// Len returns how many users and roles there are.
func (s *State) Len() (users, roles int) { return s.users.Len(), s.roles.Len() }

// RolesOf returns the names of the roles that the user holds, sorted.
func (s *State) RolesOf(u *User) []string {
	var names []string
	for _, h := range s.current(u, "") {
		names = append(names, h.Name)
	}
	return names
}

// holds says whether a role that was granted is still there.
func (s *State) holds(h *placementpb.AuthHeldRole) bool {
	if h.Name == root {
		return h.Id == s.rootID
	}
	r := s.Role(h.Name)
	return r != nil && r.ID == h.Id
}

// find returns the place of the role among those of the user.
func (u *User) find(role string) (at int, ok bool) {
	return slices.BinarySearchFunc(u.held, role, func(h *placementpb.AuthHeldRole, name string) int { return strings.Compare(h.Name, name) })
}

// HasRole says whether the user holds the role.
func (s *State) HasRole(u *User, role string) bool {
	at, ok := u.find(role)
	return ok && s.holds(u.held[at])
}

// IsRoot says whether the user holds the role root.
func (s *State) IsRoot(u *User) bool { return s.HasRole(u, root) }

// clone returns a state that may be changed until it is given away.
func (s *State) clone() *State {
	c := *s
	c.users, c.roles = s.users.Clone(), s.roles.Clone()
	return &c
}

// placeOf returns where the permissions of the key begin.
func (r *Role) placeOf(key []byte) int {
	at, _ := slices.BinarySearchFunc(r.permissions, key, func(p *placementpb.AuthPermission, key []byte) int {
		return cmp.Compare(string(p.GetInterval().GetKey()), string(key))
	})
	return at
}

// sortPermissions orders by key, and by id those of one key: as they came.
func sortPermissions(ps []*placementpb.AuthPermission) {
	slices.SortFunc(ps, func(a, b *placementpb.AuthPermission) int {
		return cmp.Or(cmp.Compare(string(a.Interval.Key), string(b.Interval.Key)), cmp.Compare(a.Id, b.Id))
	})
}
