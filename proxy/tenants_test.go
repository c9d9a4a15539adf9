package proxy

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/tenant"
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
	closed atomic.Bool
}

func (s *snapshotAfter) SaveSnapshot(context.Context, uint64, func()) (SnapshotFile, error) {
	s.during()
	return &s.file, nil
}

func (*closingFile) Size() int64 { return 0 }

// snapshotClient takes a snapshot's messages once reads is closed, or at once if that is nil.
type snapshotClient struct {
	pb.Maintenance_SnapshotServer
	ctx   context.Context
	reads chan struct{}
}

func (c snapshotClient) Context() context.Context { return c.ctx }

func (c snapshotClient) Send(*pb.SnapshotResponse) error {
	if c.reads != nil {
		<-c.reads
	}
	return nil
}

func newSnapshotServer(storage Storage, state *states) *maintenanceServer {
	return &maintenanceServer{service: service{Config: &Config{Storage: storage, Guard: NewGuard(state, nil, false), Logger: zap.NewNop()}}}
}

func (f *closingFile) Close() error { f.closed.Store(true); return nil }

// A snapshot may wait long for its turn, and then has the writes of that later time.
func TestUserWhoLeavesGetsNoSnapshot(t *testing.T) {
	for member, want := range map[string]error{"a": nil, "successor": errLeftTenant} {
		state := &states{view: &tenancyView{tenant: someTenant, member: "a"}}
		storage := &snapshotAfter{during: func() { state.view = &tenancyView{tenant: someTenant, member: member} }}
		err := newSnapshotServer(storage, state).serveSnapshot(new(state.caller("a")), snapshotClient{ctx: t.Context()})
		if !errors.Is(err, want) || !storage.file.closed.Load() {
			t.Errorf("the tenant's user becomes %s: %v, file closed: %v", member, err, storage.file.closed.Load())
		}
	}
}

// A file takes disk space until its client has read it, which may be never.
func TestTenantHoldsOneSnapshotAtATime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var built atomic.Int32
		view := &tenancyView{tenant: someTenant, member: "a"}
		server := newSnapshotServer(&snapshotAfter{during: func() { built.Add(1) }}, &states{view: view})
		save := func(ctx context.Context, id uint64, reads chan struct{}) error {
			return server.serveSnapshot(&caller{view: view, space: tenant.Of(&placementpb.Tenant{Id: id})}, snapshotClient{ctx: ctx, reads: reads})
		}
		reads := make(chan struct{})
		go save(t.Context(), 1, reads)
		synctest.Wait()
		if err := save(t.Context(), 2, nil); err != nil {
			t.Fatal(err)
		}
		impatient, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := save(impatient, 1, nil); !errors.Is(err, context.DeadlineExceeded) || built.Load() != 2 {
			t.Fatalf("beside an unread snapshot: %v, and %d files for two tenants", err, built.Load())
		}
		time.AfterFunc(time.Minute, func() { close(reads) })
		if err := save(t.Context(), 1, nil); err != nil {
			t.Errorf("after the first was read: %v", err)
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
