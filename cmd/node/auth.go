package node

import (
	"slices"

	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy"
	proxyauth "github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/move"
)

// authCopy is the node's state of authentication as the proxy asks it, with the floors of the tenants.
type authCopy struct {
	c *auth.Copy
	guard.Floors
	moves *move.Moves
}

// Moving reports whether a tenant has a live move.
func (a authCopy) Moving(t *placementpb.Tenant) bool { return a.moves.Covering(t) != nil }

// View returns the newest state.
func (a authCopy) View() guard.AuthView { return authView{a.c.View()} }

// Changed returns a channel that is closed when the state is another than the view.
func (a authCopy) Changed(v guard.AuthView) <-chan struct{} { return a.c.Changed(v.(authView).View) }

// authView is one state; two are equal if they are the same.
type authView struct{ *auth.View }

// SameAccess reports whether a user, its roles and its tenant are as in an earlier state.
// All are immutable, so a change has replaced them.
func (v authView) SameAccess(earlier guard.AuthView, user string) bool {
	old, u := earlier.(authView), v.User(user)
	if u == nil || u != old.User(user) || !v.Enabled() || !old.Enabled() || v.IsRoot(u) != old.IsRoot(u) || v.TenantOf(user) != old.TenantOf(user) {
		return false
	}
	return !slices.ContainsFunc(old.State.RolesOf(u), func(role string) bool { return v.Role(role) != old.Role(role) })
}

// Password returns the hash of a user's password.
func (v authView) Password(user string) (hash []byte, none, ok bool) {
	u := v.User(user)
	if u == nil {
		return nil, false, false
	}
	return u.Password, u.NoPassword, true
}

// UserID returns the id of a user who exists.
func (v authView) UserID(user string) uint64 { return v.User(user).ID }

// RolesOf returns the roles of a user.
func (v authView) RolesOf(user string) ([]string, bool) {
	u := v.User(user)
	if u == nil {
		return nil, false
	}
	return v.State.RolesOf(u), true
}

// PermissionsOf returns the permissions of a role.
func (v authView) PermissionsOf(role string) ([]*placementpb.AuthPermission, bool) {
	r := v.Role(role)
	if r == nil {
		return nil, false
	}
	return r.Permissions(), true
}

// Users returns the names of all users.
func (v authView) Users() (names []string) {
	v.State.Users(func(u *auth.User) { names = append(names, u.Name) })
	return names
}

// Roles returns the names of all roles.
func (v authView) Roles() (names []string) {
	v.State.Roles(func(r *auth.Role) { names = append(names, r.Name) })
	return names
}

// guard returns what says who may do what on this node. Tokens end with the password or
// the user that they were given for; certNames is as in guard.New. It is called before
// the first cut.
func (c *Frontend) guard(tokens proxyauth.Tokens, certNames bool) *guard.Guard {
	tokens.Share(func(user string) ([]byte, uint64) {
		v := authView{c.Auth.View()}
		hash, none, _ := v.Password(user)
		if none {
			hash = nil
		}
		return hash, v.Revision()
	}, c.Clocks())
	g := guard.New(authCopy{c.Auth, &c.Floors, &c.Gates.Moves}, tokens, certNames, proxy.ConnectionOf)
	c.Version.SignTokens(g.UseSecret)
	c.Auth.Ended = tokens.End
	return g
}
