package auth

import (
	"sync"

	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// View is a state with what its users may do, merged when they ask first. It is
// safe for concurrent use.
type View struct {
	*State
	// now has a *subject for each user that has asked, by name. before is that of the view before: what still holds
	// is taken over.
	before, now *sync.Map
	// superseded is closed when its Copy has a newer one.
	superseded chan struct{}
}

type subject struct {
	root bool
	// tenant, unless nil, replaces the permissions.
	tenant *placementpb.Tenant
	*permissions
	grantedAt int64
}

// NewView returns a view of a state.
func NewView(s *State) *View {
	return &View{State: s, before: new(sync.Map), now: new(sync.Map), superseded: make(chan struct{})}
}

// Allows says whether a user may read, or write, all keys of an interval as etcd
// names them (etcd/A11). revision is the auth revision of its token, 0 if nobody is
// authenticated. The error is a *placementpb.AuthError.
func (v *View) Allows(user string, revision uint64, key, rangeEnd []byte, write bool) error {
	switch {
	case !v.enabled:
		return nil
	case revision == 0:
		return refusal(placementpb.AuthRefusal_AUTH_REFUSAL_USER_EMPTY)
	case revision < v.revision && !v.tokenHolds(user, revision):
		return refusal(placementpb.AuthRefusal_AUTH_REFUSAL_OLD_REVISION)
	}
	p := v.subject(user)
	if p == nil {
		return refusal(placementpb.AuthRefusal_AUTH_REFUSAL_PERMISSION_DENIED)
	}
	if p.root || p.tenant != nil && p.tenant.Covers(key, rangeEnd) && !(write && p.user.ReadOnly) {
		if p.tenant.GetImport() != nil {
			return errImporting
		}
		return v.checkFences(p, key, rangeEnd, write)
	}
	allowed := p.read
	if write {
		allowed = p.write
	}
	if p.tenant != nil || !allowed.cover(key, rangeEnd) {
		return refusal(placementpb.AuthRefusal_AUTH_REFUSAL_PERMISSION_DENIED)
	}
	return v.checkFences(p, key, rangeEnd, write)
}

// TenantOf returns the tenant of a user, or nil.
func (v *View) TenantOf(user string) *placementpb.Tenant {
	if v.tenants == nil {
		return nil
	}
	if p := v.subject(user); p != nil {
		return p.tenant
	}
	return nil
}

// GrantedAt returns the revision of a user's newest grant, or 0 if it has none with a date.
func (v *View) GrantedAt(user string) int64 {
	if !v.enabled {
		return 0
	}
	if p := v.subject(user); p != nil {
		return p.grantedAt
	}
	return 0
}

// subject returns what a user may do, nil if there is no such user.
func (v *View) subject(name string) *subject {
	if p, ok := v.now.Load(name); ok {
		return p.(*subject)
	}
	u := v.User(name)
	if u == nil {
		return nil
	}
	p := &subject{root: v.IsRoot(u), tenant: v.tenants.ByID(u.Tenant), grantedAt: access.LastGranted(v.grantsOf(u))}
	if old, ok := v.before.Load(name); ok && old.(*subject).of(v.State, u) {
		p.permissions = old.(*subject).permissions
	} else {
		p.permissions = v.permissionsOf(u)
	}
	v.now.Store(u.Name, p)
	return p
}

// Admin says whether a user may do what is for root alone (etcd/A12); it does not
// look at the revision of the token. user is empty if nobody is authenticated. The
// error is a *placementpb.AuthError.
func (s *State) Admin(user string) error {
	if !s.enabled {
		return nil
	}
	if user == "" {
		return refusal(placementpb.AuthRefusal_AUTH_REFUSAL_USER_EMPTY)
	}
	u := s.User(user)
	switch {
	case u == nil:
		return refusal(placementpb.AuthRefusal_AUTH_REFUSAL_USER_NOT_FOUND)
	case !s.IsRoot(u):
		return refusal(placementpb.AuthRefusal_AUTH_REFUSAL_PERMISSION_DENIED)
	}
	return nil
}

func refusal(why placementpb.AuthRefusal) error { return &placementpb.AuthError{Refusal: why} }
