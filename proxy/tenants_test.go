package proxy

import (
	"context"
	"errors"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/auth"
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
		stream := &boundStream{guard: &Guard{auth: state}}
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

// snapshotAfter is a storage and its file. It calls during while it builds that.
type snapshotAfter struct {
	SnapshotFile
	during func()
	closed bool
}

func (s *snapshotAfter) SaveTenantSnapshot(context.Context, uint64, func()) (SnapshotFile, error) {
	s.during()
	return s, nil
}

func (s *snapshotAfter) Close() error { s.closed = true; return nil }

// A snapshot may wait long for its turn, and then has the writes of that later time.
func TestUserWhoLeavesGetsNoSnapshot(t *testing.T) {
	for member, want := range map[string]error{"a": nil, "successor": errLeftTenant} {
		state := &states{view: &tenancyView{tenant: someTenant, member: "a"}}
		storage := &snapshotAfter{during: func() { state.view = &tenancyView{tenant: someTenant, member: member} }}
		_, err := tenantSnapshots{storage, &Guard{auth: state}, state.caller("a")}.SaveSnapshot(t.Context(), nil)
		if !errors.Is(err, want) || storage.closed != (want != nil) {
			t.Errorf("the tenant's user becomes %s: %v, file closed: %v", member, err, storage.closed)
		}
	}
}
