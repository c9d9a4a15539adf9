package tenantapi

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/tenant"
	"github.com/hawser-kv/hawser/tests/support/bubble"
	"github.com/hawser-kv/hawser/tests/support/fakeauth"
)

// save makes a snapshot behind a tenant's turn. It calls build in place of building the file. Its client takes the
// message once reads is closed, or at once if that is nil.
func save(ctx context.Context, g *Gates, c guard.Caller, build func(), reads chan struct{}) (received bool, _ error) {
	call := proxy.SnapshotCall{Caller: c, Send: func(*pb.SnapshotResponse) error {
		if reads != nil {
			<-reads
		}
		received = true
		return nil
	}}
	_, err := g.TakeSnapshotTurn(ctx, call, func(_ context.Context, call proxy.SnapshotCall) (struct{}, error) {
		build()
		return struct{}{}, call.Send(&pb.SnapshotResponse{})
	})
	return received, err
}

func gatesAt(state *fakeauth.States) *Gates {
	return &Gates{Config: &proxy.Config{Guard: fakeauth.NewGuard(state, nil, false)}}
}

// A snapshot may wait long for its turn, and then has the writes of that later time.
func TestUserWhoLeavesGetsNoSnapshot(t *testing.T) {
	for member, want := range map[string]error{"a": nil, "successor": guard.ErrLeftTenant} {
		state := &fakeauth.States{Current: &fakeauth.Tenancy{Tenant: fakeauth.SomeTenant, Member: "a"}}
		replaceUser := func() { state.Current = &fakeauth.Tenancy{Tenant: fakeauth.SomeTenant, Member: member} }
		received, err := save(t.Context(), gatesAt(state), state.Caller("a"), replaceUser, nil)
		if !errors.Is(err, want) || received != (want == nil) {
			t.Errorf("the tenant's user becomes %s: %v, received: %v", member, err, received)
		}
	}
}

// A file takes disk space until its client has read it, which may be never.
func TestTenantHoldsOneSnapshotAtATime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var built atomic.Int32
		view := &fakeauth.Tenancy{Tenant: fakeauth.SomeTenant, Member: "a"}
		gates := gatesAt(&fakeauth.States{Current: view})
		saveOf := func(ctx context.Context, id uint64, reads chan struct{}) error {
			c := guard.Caller{View: view, Space: tenant.Of(&placementpb.Tenant{Id: id})}
			_, err := save(ctx, gates, c, func() { built.Add(1) }, reads)
			return err
		}
		reads := make(chan struct{})
		go saveOf(t.Context(), 1, reads)
		synctest.Wait()
		if err := saveOf(t.Context(), 2, nil); err != nil {
			t.Fatal(err)
		}
		impatient, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := saveOf(impatient, 1, nil); !errors.Is(err, context.DeadlineExceeded) || built.Load() != 2 {
			t.Fatalf("beside an unread snapshot: %v, and %d files for two tenants", err, built.Load())
		}
		time.AfterFunc(time.Minute, func() { close(reads) })
		if err := saveOf(t.Context(), 1, nil); err != nil {
			t.Errorf("after the first was read: %v", err)
		}
	})
}
