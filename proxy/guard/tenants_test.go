package guard_test

import (
	"errors"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/tests/support/fakeauth"
)

// A client with a certificate can add a permitted watcher to a stream that it opened before authentication.
func TestUncheckedWatcherEndsWithItsStreamAtTheFirstTenant(t *testing.T) {
	for _, beganOff := range []bool{true, false} {
		state := &fakeauth.States{Current: &fakeauth.Tenancy{Disabled: beganOff}}
		owner := fakeauth.NewGuard(state, nil, false).NewWatchOwner(t.Context())
		first := owner.Bind(t.Context(), state.Caller("u"))
		state.Current = &fakeauth.Tenancy{}
		if err := errors.Join(first, owner.Bind(t.Context(), state.Caller("u"))); err != nil {
			t.Fatal(err)
		}
		state.Current = &fakeauth.Tenancy{Tenant: fakeauth.SomeTenant, Member: "a"}
		if err := owner.CheckTenant(); errors.Is(err, guard.ErrLeftTenant) != beganOff {
			t.Errorf("first watcher without authentication: %v; after a tenant's creation: %v", beganOff, err)
		}
	}
}

func TestUsersOfATenantShareOnePrincipal(t *testing.T) {
	of := func(user string, tenant *placementpb.Tenant) string {
		c := (&fakeauth.States{Current: &fakeauth.Tenancy{Tenant: tenant, Member: user}}).Caller(user)
		return c.Principal()
	}
	first, second := of("u", fakeauth.SomeTenant), of("v", fakeauth.SomeTenant)
	neighbour, namesake := of("w", &placementpb.Tenant{Id: 2, Name: "b"}), of(fakeauth.SomeTenant.Name, nil)
	if first != second || first == neighbour || first == namesake {
		t.Errorf("a tenant's users are %q and %q, a neighbour's is %q, and a user with its name is %q", first, second, neighbour, namesake)
	}
}
