// Package fakeauth has states of authentication and tokens for the unit tests of the guard and of the packages that use it.
package fakeauth

import (
	"context"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/guard"
)

// NewGuard returns a guard of calls that have no connections.
func NewGuard(a guard.Auth, tokens auth.Tokens, certNames bool) *guard.Guard {
	return guard.New(a, tokens, certNames, func(context.Context) guard.Connection { return nil })
}

// Off is the state of a server without authentication or tenants.
type Off struct{}

func (Off) View() guard.AuthView                   { return Off{} }
func (Off) Changed(guard.AuthView) <-chan struct{} { return nil }
func (Off) Moving(*placementpb.Tenant) bool        { return false }
func (Off) FloorRemains() bool                     { return false }
func (Off) FlooredTo() int64                       { return 0 }

func (Off) Floor(*placementpb.TenantSet, []byte, []byte) int64 { return -1 }
func (Off) Allows(string, uint64, []byte, []byte, bool) error  { return nil }

func (Off) Enabled() bool                            { return false }
func (Off) Revision() uint64                         { return 1 }
func (Off) Permit() uint64                           { return 0 }
func (Off) Admin(string) error                       { return nil }
func (Off) Password(string) (_ []byte, none, _ bool) { return nil, false, false }
func (Off) RolesOf(string) ([]string, bool)          { return nil, false }
func (Off) Users() []string                          { return nil }
func (Off) Roles() []string                          { return nil }
func (Off) UserID(string) uint64                     { return 0 }
func (Off) GrantedAt(string) int64                   { return 0 }
func (Off) SameAccess(guard.AuthView, string) bool   { return false }
func (Off) Tenants() *placementpb.TenantSet          { return nil }
func (Off) TenantOf(string) *placementpb.Tenant      { return nil }

func (Off) PermissionsOf(string) ([]*placementpb.AuthPermission, bool) { return nil, false }

// Enabled is a state in which authentication is on.
type Enabled struct{ Off }

func (a Enabled) View() guard.AuthView { return a }
func (Enabled) Enabled() bool          { return true }

// On is a state in which authentication is on and a user may do what is his: keys
// that begin with his name.
type On struct {
	Off
	Rev uint64
}

func (On) Enabled() bool      { return true }
func (v On) Revision() uint64 { return v.Rev }
func (v On) Permit() uint64   { return v.Rev }

func (v On) Allows(user string, revision uint64, key, _ []byte, _ bool) error {
	switch {
	case revision == 0:
		return guard.Refusal(placementpb.AuthRefusal_AUTH_REFUSAL_USER_EMPTY)
	case revision < v.Rev:
		return guard.Refusal(placementpb.AuthRefusal_AUTH_REFUSAL_OLD_REVISION)
	case len(key) == 0 || user != string(key[:1]):
		return guard.Refusal(placementpb.AuthRefusal_AUTH_REFUSAL_PERMISSION_DENIED)
	}
	return nil
}

func (On) Admin(user string) error {
	if user != "root" {
		return guard.Refusal(placementpb.AuthRefusal_AUTH_REFUSAL_PERMISSION_DENIED)
	}
	return nil
}

// States are a node's state that a test changes.
type States struct {
	Off
	Current guard.AuthView
	Change  chan struct{}
}

func (s *States) View() guard.AuthView                     { return s.Current }
func (s *States) Changed(v guard.AuthView) <-chan struct{} { return s.Change }

// Names are tokens that are the name of their user, at revision 5.
type Names struct{ auth.Tokens }

func (Names) Len() int { return 0 }

func (Names) Identify(token string, _ uint64, _ bool) (auth.Identity, bool) {
	return auth.Identity{User: token, Revision: 5}, len(token) < 5
}

// Tenancy is a state of authentication with at most one tenant, which has one user.
type Tenancy struct {
	On
	Disabled bool
	Tenant   *placementpb.Tenant
	Member   string
}

func (v *Tenancy) Enabled() bool { return !v.Disabled }

func (v *Tenancy) Tenants() *placementpb.TenantSet {
	if v.Tenant == nil {
		return nil
	}
	return placementpb.NewTenantSet([]*placementpb.Tenant{v.Tenant})
}

func (v *Tenancy) TenantOf(user string) *placementpb.Tenant {
	if user != v.Member {
		return nil
	}
	return v.Tenant
}

var SomeTenant = &placementpb.Tenant{Id: 1, Name: "a", Prefix: []byte("/a/")}

// Caller returns a user in the current state.
func (s *States) Caller(user string) guard.Caller { return guard.CallerAt(s.Current, user) }
