package proxy

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// tenancyView is a state of authentication with at most one tenant, which has one user.
type tenancyView struct {
	onView
	off    bool
	tenant *placementpb.Tenant
	member string
}

func (v *tenancyView) Enabled() bool { return !v.off }

func (v *tenancyView) Tenants() *placementpb.TenantSet {
	if v.tenant == nil {
		return nil
	}
	return placementpb.NewTenantSet([]*placementpb.Tenant{v.tenant})
}

func (v *tenancyView) TenantOf(user string) *placementpb.Tenant {
	if user != v.member {
		return nil
	}
	return v.tenant
}

func (s *states) caller(user string) caller {
	return caller{view: s.view, Identity: auth.Identity{User: user}, space: spaceOf(s.view, user)}
}

var someTenant = &placementpb.Tenant{Id: 1, Name: "a", Prefix: []byte("/a/")}

// A client with a certificate can add a permitted watcher to a stream that it opened before authentication.
func TestUncheckedWatcherEndsWithItsStreamAtTheFirstTenant(t *testing.T) {
	for _, beganOff := range []bool{true, false} {
		state := &states{view: &tenancyView{off: beganOff}}
		stream := &boundStream{guard: NewGuard(state, nil, false)}
		first := stream.bind(state.caller("u"))
		state.view = &tenancyView{}
		if err := errors.Join(first, stream.bind(state.caller("u"))); err != nil {
			t.Fatal(err)
		}
		state.view = &tenancyView{tenant: someTenant, member: "a"}
		if _, err := stream.check(); errors.Is(err, errLeftTenant) != beganOff {
			t.Errorf("first watcher without authentication: %v; after a tenant's creation: %v", beganOff, err)
		}
	}
}

// snapshotAfter is a storage that calls during while it builds its file.
type snapshotAfter struct {
	Storage
	file   closingFile
	during func()
}

type closingFile struct {
	SnapshotFile
	closed bool
}

func (s *snapshotAfter) SaveTenantSnapshot(context.Context, uint64, func()) (SnapshotFile, error) {
	s.during()
	return &s.file, nil
}

func (f *closingFile) Close() error { f.closed = true; return nil }

// A snapshot may wait long for its turn, and then has the writes of that later time.
func TestUserWhoLeavesGetsNoSnapshot(t *testing.T) {
	for member, want := range map[string]error{"a": nil, "successor": errLeftTenant} {
		state := &states{view: &tenancyView{tenant: someTenant, member: "a"}}
		storage := &snapshotAfter{during: func() { state.view = &tenancyView{tenant: someTenant, member: member} }}
		_, err := tenantSnapshots{storage, &tenantTurns{}, NewGuard(state, nil, false), state.caller("a")}.SaveSnapshot(t.Context(), nil)
		if !errors.Is(err, want) || storage.file.closed != (want != nil) {
			t.Errorf("the tenant's user becomes %s: %v, file closed: %v", member, err, storage.file.closed)
		}
	}
}

// A file takes disk space until its client has read it, which may be never.
func TestTenantHoldsOneSnapshotAtATime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var turns tenantTurns
		built := 0
		save := func(ctx context.Context, tenant uint64) (SnapshotFile, error) {
			state := &states{view: &tenancyView{tenant: &placementpb.Tenant{Id: tenant}, member: "a"}}
			return tenantSnapshots{&snapshotAfter{during: func() { built++ }}, &turns, NewGuard(state, nil, false), state.caller("a")}.SaveSnapshot(ctx, nil)
		}
		unread, err := save(t.Context(), 1)
		if _, neighbour := save(t.Context(), 2); errors.Join(err, neighbour) != nil {
			t.Fatal(err, neighbour)
		}
		impatient, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := save(impatient, 1); !errors.Is(err, context.DeadlineExceeded) || built != 2 {
			t.Fatalf("beside an unread snapshot: %v, and %d files for two tenants", err, built)
		}
		time.AfterFunc(time.Minute, func() { unread.Close() })
		if _, err := save(t.Context(), 1); err != nil {
			t.Errorf("after the first was closed: %v", err)
		}
	})
}

func TestUsersOfATenantShareOnePrincipal(t *testing.T) {
	of := func(user string, tenant *placementpb.Tenant) string {
		c := (&states{view: &tenancyView{tenant: tenant, member: user}}).caller(user)
		return clientOf(t.Context(), c.principal()).Principal
	}
	first, second := of("u", someTenant), of("v", someTenant)
	neighbour, namesake := of("w", &placementpb.Tenant{Id: 2, Name: "b"}), of(someTenant.Name, nil)
	if first != second || first == neighbour || first == namesake {
		t.Errorf("a tenant's users are %q and %q, a neighbour's is %q, and a user with its name is %q", first, second, neighbour, namesake)
	}
}
