package guard

import "github.com/hawser-kv/hawser/proto/placementpb"

// Auth is this node's state of authentication, and of the tenants. Safe for concurrent use.
type Auth interface {
	// View returns the newest state that the node knows.
	View() AuthView
	// Changed returns a channel that is closed when the state is another than the view.
	Changed(AuthView) <-chan struct{}
	Floors
	// Moving reports whether a tenant has a live move that forwards or has just been promoted (R19).
	Moving(*placementpb.Tenant) bool
}

// AuthView is one state of authentication; it does not change, and two are the same
// state if they are equal. Errors are *placementpb.AuthError.
type AuthView interface {
	Enabled() bool
	Revision() uint64
	// Permit is what requests that are allowed by this state carry (R9).
	Permit() uint64
	// Allows says whether a user may read, or write, all keys of an interval as etcd
	// names them; revision is that of the token, 0 if nobody is authenticated.
	Allows(user string, revision uint64, key, rangeEnd []byte, write bool) error
	// Admin says whether a user may do what is for root alone.
	Admin(user string) error
	// Password returns the hash of a user's password. none: it has none; !ok: there is
	// no such user.
	Password(user string) (hash []byte, none, ok bool)
	// RolesOf returns the names of the user's roles; !ok: there is no such user.
	RolesOf(user string) (roles []string, ok bool)
	// PermissionsOf returns the permissions of a role; !ok: there is no such role.
	PermissionsOf(role string) (permissions []*placementpb.AuthPermission, ok bool)
	// Users and Roles return all names.
	Users() []string
	Roles() []string
	// UserID returns the id of a user who exists.
	UserID(user string) uint64
	// GrantedAt returns the revision of a user's newest grant, or 0 (R16).
	GrantedAt(user string) int64
	// SameAccess reports whether a user, its roles and its tenant are as in an earlier state.
	SameAccess(earlier AuthView, user string) bool
	// Tenants returns nil if there are none, and TenantOf if the user has none.
	Tenants() *placementpb.TenantSet
	TenantOf(user string) *placementpb.Tenant
}

// Floors are the compacted revisions of tenants.
type Floors interface {
	// Floor returns the highest floor in [start, end), or -1. An empty end is that of the keyspace.
	Floor(tenants *placementpb.TenantSet, start, end []byte) int64
	// FloorRemains reports whether a floor that outlives the tenants is above the cluster's compacted revision.
	FloorRemains() bool
	// FlooredTo returns the revision up to which only the floors hide the placeholders of a load, or 0.
	FlooredTo() int64
}
