package integration

import (
	"context"
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/adminpb"
	epb "github.com/hawser-kv/hawser/proto/electionpb"
	lpb "github.com/hawser-kv/hawser/proto/lockpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const timestampID = 1_800_000_000_000

// anyLeaseIDs ascend.
var anyLeaseIDs = []clientv3.LeaseID{math.MinInt64, -1, 7, placementpb.TenantLeaseIDs, timestampID, 0x694d77aa9e38260f, math.MaxInt64}

func grantWithID(ctx context.Context, c *clientv3.Client, id clientv3.LeaseID) (*pb.LeaseGrantResponse, error) {
	return pb.NewLeaseClient(c.ActiveConnection()).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(id), TTL: 3600})
}

func leaseIDsOf(t *testing.T, c *clientv3.Client) (ids []clientv3.LeaseID) {
	t.Helper()
	resp, err := c.Leases(t.Context())
	must(t)(resp, err)
	for _, l := range resp.Leases {
		ids = append(ids, l.ID)
	}
	slices.Sort(ids)
	return ids
}

// useLease takes a granted lease through all calls that show its id, and revokes it.
func useLease(t *testing.T, c *clientv3.Client, id clientv3.LeaseID, events clientv3.WatchChan) {
	ctx, conn, before := t.Context(), c.ActiveConnection(), seenBy(t, c)
	revision := revisionOfPut(t, c, "k", clientv3.WithLease(id))
	for _, other := range append(slices.Clone(anyLeaseIDs), 0) {
		for operator, want := range map[string]bool{"<": id < other, "=": id == other, ">": id > other} {
			resp, err := c.Txn(ctx).If(clientv3.Compare(clientv3.LeaseValue("k"), operator, other)).Then(clientv3.OpDelete("absent")).Commit()
			if err != nil || resp.Succeeded != want {
				t.Fatalf("%x %s %x: %v, %v", id, operator, other, resp, err)
			}
		}
	}
	ttl, err := c.TimeToLive(ctx, id, clientv3.WithAttachedKeys())
	must(t)(ttl, err)
	renewed, err := c.KeepAliveOnce(ctx, id)
	must(t)(renewed, err)
	lock, err := lpb.NewLockClient(conn).Lock(ctx, &lpb.LockRequest{Name: []byte("lock"), Lease: int64(id)})
	must(t)(lock, err)
	won, err := epb.NewElectionClient(conn).Campaign(ctx, &epb.CampaignRequest{Name: []byte("vote"), Lease: int64(id)})
	must(t)(won, err)
	leader, err := epb.NewElectionClient(conn).Leader(ctx, &epb.LeaderRequest{Name: []byte("vote")})
	must(t)(leader, err)
	must(t)(c.Revoke(ctx, id))
	past, err := c.Get(ctx, "k", clientv3.WithRev(revision))
	must(t)(past, err)
	got := deadline.Receive(t, events).Events
	if len(got) == 1 {
		got = append(got, deadline.Receive(t, events).Events...)
	}
	seen := []int64{int64(id), int64(renewed.ID), leader.Kv.Lease, past.Kvs[0].Lease, got[0].Kv.Lease, got[1].PrevKv.Lease}
	if slices.Min(seen) != slices.Max(seen) || len(ttl.Keys) != 1 || string(lock.Key) != fmt.Sprintf("lock/%x", id) || seenBy(t, c) != before {
		t.Errorf("lease %x was seen as %x, with the keys %q and %q, and leaves %q", id, seen, ttl.Keys, lock.Key, seenBy(t, c))
	}
}

func TestTenantsAndRootShareEveryLeaseID(t *testing.T) {
	t.Parallel()
	n, ctx := startWithAuth(t, testcluster.Options{FS: vfs.NewMem()}), t.Context()
	a, b := n.addTenant("a", "/a/"), n.addTenant("b", "/b/")
	// These are from before the tenant's secret.
	events := a.Watch(ctx, "k", clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
	deadline.Receive(t, events)
	session, err := concurrency.NewSession(a)
	must(t)(session, err)
	for _, id := range anyLeaseIDs {
		for _, c := range []*clientv3.Client{a, b, n.root} {
			must(t)(grantWithID(ctx, c, id))
			outcome{t: t}.of(grantWithID(ctx, c, id)).is(rpctypes.ErrLeaseExist)
		}
		useLease(t, a, id, events)
	}
	must(t)(nil, session.Close())
	if ofA, ofB, outside := leaseIDsOf(t, a), leaseIDsOf(t, b), leaseIDsOf(t, n.as("u")); len(ofA) > 0 || !slices.Equal(ofB, anyLeaseIDs) || !slices.Equal(outside, anyLeaseIDs) {
		t.Errorf("the tenants list %x and %x, and another user %x", ofA, ofB, outside)
	}
	must(t)(n.tenants().SetTenant(ctx, &adminpb.SetTenantRequest{Name: "b", Limit: &adminpb.Limit{Leases: new(int64(len(anyLeaseIDs)))}}))
	outcome{t: t}.of(grantWithID(ctx, b, -2)).is(rpctypes.ErrTooManyRequests)
	n.removeTenant("b", false)
	if got := leaseIDsOf(t, n.root); !slices.Equal(got, anyLeaseIDs) {
		t.Errorf("after the removal, root lists %x", got)
	}
}

func TestWideLeaseIsOnlyItsOwners(t *testing.T) {
	t.Parallel()
	n, ctx, o := startWithAuth(t, testcluster.Options{FS: vfs.NewMem()}), t.Context(), outcome{t: t}
	n.permit(clientv3.PermReadWrite, "\x00", "\x00")
	a, b, u := n.addRiskyTenant("a", "/a/"), n.addRiskyTenant("b", "/b/"), n.as("u")
	rejected := func(c *clientv3.Client, id clientv3.LeaseID, want error) {
		t.Helper()
		o.of(c.KeepAliveOnce(ctx, id)).is(want)
		o.of(c.Put(ctx, "k", "v", clientv3.WithLease(id))).is(want)
		o.of(c.Revoke(ctx, id)).is(want)
		if ttl, err := c.TimeToLive(ctx, id); err == nil && ttl.TTL != -1 {
			t.Errorf("%s is told %v", c.Username, ttl)
		}
	}
	must(t)(grantWithID(ctx, a, timestampID))
	rejected(u, leaseIDsOf(t, n.root)[0], rpctypes.ErrPermissionDenied)
	rejected(b, timestampID, rpctypes.ErrLeaseNotFound)
	tenants := n.Inside().Core().Auth.View().Tenants()
	o.of(pb.NewLeaseClient(u.ActiveConnection()).LeaseGrant(ctx, tenancy.WithLeaseOwner(&pb.LeaseGrantRequest{ID: 9, TTL: 9}, tenants.ByName("a").Id))).is(rpctypes.ErrPermissionDenied)

	must(t)(grantWithID(ctx, n.root, 7))
	revisionOfPut(t, n.root, "/a/roots", clientv3.WithLease(7))
	got, err := a.Get(ctx, "roots")
	must(t)(got, err)
	rejected(a, clientv3.LeaseID(got.Kvs[0].Lease), rpctypes.ErrLeaseNotFound)

	// One wide id in millions is stored in a neighbour's block.
	stray := clientv3.LeaseID(tenancy.LeaseMappingOf(tenants.ByName("a")).Seen(tenants.ByName("b").LeaseBase() + 5))
	must(t)(grantWithID(ctx, a, stray))
	revisionOfPut(t, a, "stray", clientv3.WithLease(stray))
	if ids := leaseIDsOf(t, b); len(ids) > 0 {
		t.Errorf("the neighbour lists %x", ids)
	}
	n.removeTenant("b", true)
	must(t)(a.Revoke(ctx, stray))
}
