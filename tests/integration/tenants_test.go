package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	epb "github.com/hawser-kv/hawser/proto/electionpb"
	lpb "github.com/hawser-kv/hawser/proto/lockpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func startForTenants(t *testing.T, opt testcluster.Options) *authNode {
	t.Helper()
	n := startWithAuth(t, opt)
	return n
}

func (n *authNode) tenants() adminpb.TenantsClient {
	return adminpb.NewTenantsClient(n.root.ActiveConnection())
}

// addTenant creates a tenant with a user of its name, and returns a client of that user.
func (n *authNode) addTenant(name, prefix string) *clientv3.Client {
	n.t.Helper()
	return n.addTenantAs(&adminpb.CreateTenantRequest{Name: name, Prefix: []byte(prefix)})
}

// addRiskyTenant is addTenant with all risks accepted.
func (n *authNode) addRiskyTenant(name, prefix string) *clientv3.Client {
	n.t.Helper()
	return n.addTenantAs(&adminpb.CreateTenantRequest{Name: name, Prefix: []byte(prefix), AdoptKeys: true, AllowExposedKeys: true, AllowLostLeases: true})
}

func (n *authNode) addTenantAs(r *adminpb.CreateTenantRequest) *clientv3.Client {
	n.t.Helper()
	r.Users = []string{r.Name}
	must(n.t)(n.root.UserAdd(n.t.Context(), r.Name, "pw "+r.Name))
	must(n.t)(n.tenants().CreateTenant(n.t.Context(), r))
	return n.as(r.Name)
}

func (n *authNode) tenant(name string) *adminpb.Tenant {
	n.t.Helper()
	resp, err := n.tenants().ListTenants(n.t.Context(), &adminpb.ListTenantsRequest{Name: name})
	must(n.t)(resp, err)
	return resp.Tenants[0]
}

func (n *authNode) removeTenant(name string, keys bool) {
	n.t.Helper()
	for done := false; !done; {
		resp, err := n.tenants().RemoveTenant(n.t.Context(), &adminpb.RemoveTenantRequest{Name: name, DeleteKeys: keys, AllowLostLeases: !keys})
		must(n.t)(resp, err)
		done = resp.Done
	}
}

// seenBy returns the keys that a client lists.
func seenBy(t *testing.T, c *clientv3.Client, opts ...clientv3.OpOption) string {
	t.Helper()
	resp, err := c.Get(t.Context(), "", append(opts, clientv3.WithPrefix())...)
	must(t)(resp, err)
	var keys []string
	for _, kv := range resp.Kvs {
		keys = append(keys, string(kv.Key))
	}
	return strings.Join(keys, " ")
}

func revisionOfPut(t *testing.T, c *clientv3.Client, key string, opts ...clientv3.OpOption) int64 {
	t.Helper()
	resp, err := c.Put(t.Context(), key, "v", opts...)
	must(t)(resp, err)
	return resp.Header.Revision
}

func TestTenantLifeCycleErrors(t *testing.T) {
	t.Parallel()
	o, ctx := outcome{t: t}, t.Context()
	create := func(c adminpb.TenantsClient, name, prefix string, users ...string) outcome {
		return o.of(c.CreateTenant(ctx, &adminpb.CreateTenantRequest{Name: name, Prefix: []byte(prefix), Users: users}))
	}

	n := startForTenants(t, testcluster.Options{FS: vfs.NewMem()})
	n.addTenant("a", "/a/")
	admin := n.tenants()
	create(admin, "a", "/b/").is(errors.New(`tenant "a" exists already`))
	create(admin, "b", "/a/b/").is(errors.New(`overlaps "/a/" of tenant "a"`))
	create(admin, "b", "/").is(errors.New(`overlaps "/a/" of tenant "a"`))
	create(admin, "b", "").is(errors.New("prefix has 1 to 256 bytes"))
	create(admin, "b c", "/b/").is(errors.New("a tenant's name has"))
	create(admin, "b", "/b/", "u", "a").is(errors.New(`user "a" belongs to tenant "a"`))
	create(admin, "b", "/b/", "root").is(errors.New("has the role root"))
	create(admin, "b", "/b/", "nobody").is(errors.New(`user "nobody" does not exist`))
	o.of(admin.SetTenant(ctx, &adminpb.SetTenantRequest{Name: "a", RetentionSeconds: -1})).is(errors.New("retention is between"))
	o.of(admin.RemoveTenant(ctx, &adminpb.RemoveTenantRequest{Name: "b"})).is(errors.New(`tenant "b" does not exist`))
	o.of(n.root.UserGrantRole(ctx, "a", "root")).is(errors.New("cannot have the role root"))
	o.of(n.root.AuthDisable(ctx)).is(errors.New("cannot be disabled while tenants exist"))
	create(adminpb.NewTenantsClient(n.as("u").ActiveConnection()), "b", "/b/").is(rpctypes.ErrPermissionDenied)

	n.removeTenant("a", false)
	must(t)(n.root.AuthDisable(ctx))
	anonymous := n.Client()
	create(adminpb.NewTenantsClient(anonymous.ActiveConnection()), "a", "/a/").is(errors.New("tenants need authentication"))

	// A watcher that nobody has checked must not see a later tenant.
	watch := anonymous.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	deadline.Receive(t, watch)
	must(t)(anonymous.AuthEnable(ctx))
	n.root = n.as("root")
	revisionOfPut(t, n.addTenant("late", "/late/"), "k")
	if r := deadline.Receive(t, watch); len(r.Events) > 0 || r.Err() == nil {
		t.Errorf("a watcher from before authentication got %v, %v", r.Events, r.Err())
	}
}

// The test follows the services' definitions, so it covers calls that are added later.
func TestTenantAdministersNothing(t *testing.T) {
	t.Parallel()
	n := startForTenants(t, testcluster.Options{FS: vfs.NewMem()})
	a, conn := n.addTenant("a", "/a/"), n.Client().ActiveConnection()
	ctx := withToken(t, a)
	open := map[string]bool{"MemberList": true, "Status": true, "Snapshot": true, "Alarm": true, "Authenticate": true, "AuthStatus": true, "ServerInfo": true, "Backup": true}
	open["GetFollowStatus"], open["Fence"] = true, true // of the tenant alone
	for _, service := range []grpc.ServiceDesc{
		pb.Auth_ServiceDesc, pb.Cluster_ServiceDesc, pb.Maintenance_ServiceDesc,
		adminpb.Admin_ServiceDesc, adminpb.Quotas_ServiceDesc, adminpb.Tenants_ServiceDesc, adminpb.TenantHistory_ServiceDesc, adminpb.Follow_ServiceDesc, adminpb.Preflight_ServiceDesc,
		adminpb.Events_ServiceDesc, adminpb.Holds_ServiceDesc, adminpb.TenantDepartures_ServiceDesc, adminpb.TenantImports_ServiceDesc,
	} {
		var methods []string
		for _, m := range service.Methods {
			methods = append(methods, m.MethodName)
		}
		for _, s := range service.Streams {
			methods = append(methods, s.StreamName)
		}
		for _, m := range methods {
			err := exchange(ctx, conn, "/"+service.ServiceName+"/"+m, &emptypb.Empty{}, &emptypb.Empty{})
			if errors.Is(err, rpctypes.ErrGRPCPermissionDenied) == open[m] {
				t.Errorf("%s: %v", m, err)
			}
		}
	}
	o := outcome{t: t}
	o.of(pb.NewMaintenanceClient(conn).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE})).is(rpctypes.ErrPermissionDenied)

	// Roles neither widen a tenant's keys nor open its leases to others.
	n.permit(clientv3.PermReadWrite, "\x00", "\x00")
	must(t)(n.root.UserGrantRole(t.Context(), "a", "r"))
	revisionOfPut(t, n.root, "outside")
	must(t)(a.Grant(t.Context(), 3600))
	leases, err := n.root.Leases(t.Context())
	must(t)(leases, err)
	u, id := n.as("u"), leases.Leases[0].ID
	if seen, err := u.Leases(t.Context()); err != nil || len(seen.Leases) > 0 || seenBy(t, a) != "" {
		t.Errorf("another user lists the leases %v, %v; the tenant lists %q", seen, err, seenBy(t, a))
	}
	o.of(u.TimeToLive(t.Context(), id)).is(rpctypes.ErrPermissionDenied)
	o.of(u.KeepAliveOnce(t.Context(), id)).is(rpctypes.ErrPermissionDenied)
	o.of(u.Revoke(t.Context(), id)).is(rpctypes.ErrPermissionDenied)
	o.of(u.Put(t.Context(), "/a/k", "v", clientv3.WithLease(id))).is(rpctypes.ErrPermissionDenied)
	o.of(pb.NewLeaseClient(u.ActiveConnection()).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: int64(id) ^ 1, TTL: 9})).is(rpctypes.ErrPermissionDenied)
	o.of(n.root.Put(t.Context(), "outside", "v", clientv3.WithLease(id))).is(rpctypes.ErrPermissionDenied)
}

func TestTenantOverExistingKeysAndItsRemoval(t *testing.T) {
	t.Parallel()
	n := startForTenants(t, testcluster.Options{FS: vfs.NewMem(), Splits: []string{"/a/m"}})
	o, ctx := outcome{t: t}, t.Context()
	// These leases are root's. The second is in the block that the first tenant would get.
	for _, id := range []int64{7, (&placementpb.Tenant{Id: 1}).LeaseBase() + 7} {
		must(t)(pb.NewLeaseClient(n.root.ActiveConnection()).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: 3600}))
	}
	revisionOfPut(t, n.root, "/a/old", clientv3.WithLease(7))
	revisionOfPut(t, n.root, "/b")
	a := n.addRiskyTenant("a", "/a/")
	if got, err := a.Get(ctx, "old"); err != nil || len(got.Kvs) != 1 || got.Kvs[0].Lease == 0 || got.Kvs[0].Lease == 7 {
		t.Fatalf("a key with a foreign lease: %v, %v", got, err)
	}
	o.of(a.Revoke(ctx, 7)).is(rpctypes.ErrLeaseNotFound)
	session, err := concurrency.NewSession(a)
	must(t)(session, err)
	revisionOfPut(t, a, "leased", clientv3.WithLease(session.Lease()))
	secret := revisionOfPut(t, a, "secret")
	watch := a.Watch(ctx, "quiet", clientv3.WithCreatedNotify())
	deadline.Receive(t, watch)

	n.removeTenant("a", false)
	o.of(nil, new(deadline.Receive(t, watch)).Err()).is(rpctypes.ErrPermissionDenied)
	o.of(a.Get(ctx, "secret")).is(rpctypes.ErrPermissionDenied)
	if leases, err := n.root.Leases(ctx); err != nil || len(leases.Leases) != 2 || seenBy(t, n.root) != "/a/old /a/secret /b" {
		t.Fatalf("after the removal: leases %v, %v; keys %q", leases, err, seenBy(t, n.root))
	}

	n.addRiskyTenant("again", "/a/")
	n.removeTenant("again", true)
	if got := seenBy(t, n.root); got != "/b" {
		t.Fatalf("after the removal with keys: %q", got)
	}
	// A successor sees nothing of that, not even the deletion at its first revision.
	next := n.addTenant("next", "/a/")
	o.of(next.Get(ctx, "secret", clientv3.WithRev(secret))).is(rpctypes.ErrCompacted)
	first := deadline.Receive(t, next.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(secret))).CompactRevision
	watch = next.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(first), clientv3.WithPrevKV())
	revisionOfPut(t, next, "mine")
	if r := deadline.Receive(t, watch); first == 0 || len(r.Events) != 1 || string(r.Events[0].Kv.Key) != "mine" {
		t.Errorf("the successor's events from revision %d: %v, %v", first, r.Events, r.Err())
	}
}

func TestTenantsCompactAlone(t *testing.T) {
	t.Parallel()
	n := startForTenants(t, testcluster.Options{FS: vfs.NewMem()})
	o, ctx := outcome{t: t}, t.Context()
	a, b := n.addTenant("a", "/a/"), n.addTenant("b", "/b/")
	var revisions []int64
	for range 3 {
		revisionOfPut(t, n.root, "/c")
		revisionOfPut(t, b, "k")
		revisions = append(revisions, revisionOfPut(t, a, "k"))
	}
	first, second, last := revisions[0], revisions[1], revisions[2]
	must(t)(a.Compact(ctx, last, clientv3.WithCompactPhysical()))
	must(t)(n.root.Compact(ctx, second, clientv3.WithCompactPhysical()))
	check := func() {
		t.Helper()
		o.of(a.Compact(ctx, last)).is(rpctypes.ErrCompacted)
		o.of(a.Compact(ctx, last+1<<40)).is(rpctypes.ErrFutureRev)
		o.of(a.Get(ctx, "k", clientv3.WithRev(second))).is(rpctypes.ErrCompacted)
		o.of(b.Get(ctx, "k", clientv3.WithRev(first))).is(nil)
		o.of(n.root.Get(ctx, "/b/", clientv3.WithPrefix(), clientv3.WithRev(first))).is(nil)
		o.of(n.root.Get(ctx, "/b", clientv3.WithPrefix(), clientv3.WithRev(first))).is(rpctypes.ErrCompacted)
		o.of(n.root.Get(ctx, "/b", clientv3.WithFromKey(), clientv3.WithRev(second))).is(nil)
		o.of(n.root.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(second))).is(rpctypes.ErrCompacted)
		if r := deadline.Receive(t, n.root.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(second))); r.CompactRevision != last {
			t.Errorf("root's watcher of all keys: compacted at %d, want %d", r.CompactRevision, last)
		}
	}
	check()
	n.Close()
	n.Restart()
	n.root, a, b = n.as("root"), n.as("a"), n.as("b")
	check()

	// The tenant that never compacts is compacted by its retention, and then the garbage goes.
	store := n.Inside().Core().MVCC
	if store.Forgotten() > 1 {
		t.Errorf("the GC threshold is %d, although a tenant has all its history", store.Forgotten())
	}
	must(t)(n.tenants().SetTenant(ctx, &adminpb.SetTenantRequest{Name: "b", RetentionSeconds: 1}))
	testcluster.Wait(t, func() string { return fmt.Sprint("the removal of garbage; the threshold is ", store.Forgotten()) },
		func() bool { return store.Forgotten() == second && store.Removed() > 0 })
	o.of(b.Get(ctx, "k", clientv3.WithRev(second))).is(rpctypes.ErrCompacted)
	o.of(n.root.Get(ctx, "/c", clientv3.WithRev(second))).is(nil)
	if hash, _ := store.CompactionHashes.Get(second); hash != nil {
		t.Error("the node has hashed all keys in order to follow the floors")
	}

	// Without tenants, a compaction is the cluster's again.
	n.removeTenant("a", false)
	n.removeTenant("b", false)
	must(t)(n.root.Compact(ctx, last, clientv3.WithCompactPhysical()))
	if store.Forgotten() != last {
		t.Errorf("the GC threshold is %d, want %d", store.Forgotten(), last)
	}
	// That one had no history to hash, since the removals compacted the tenants' keys.
	last = revisionOfPut(t, n.root, "/c")
	must(t)(n.root.Compact(ctx, last, clientv3.WithCompactPhysical()))
	if hash, _ := store.CompactionHashes.Get(last); hash == nil {
		t.Error("a compaction without tenants has no hash")
	}
}

func TestTenantsOnAStandaloneProxy(t *testing.T) {
	t.Parallel()
	cheap := testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost = 4 }}
	cluster := testcluster.StartCluster(t, 3, cheap)
	n, ctx := &authNode{Node: cluster.Nodes[0], t: t}, t.Context()
	must(t)(n.Client().UserAdd(ctx, "root", "pw root"))
	must(t)(n.Client().UserGrantRole(ctx, "root", "root"))
	must(t)(n.Client().AuthEnable(ctx))
	n.root = n.as("root")
	n.addTenant("a", "/a/")
	must(t)(n.as("a").Compact(ctx, revisionOfPut(t, n.as("a"), "early")))
	p := testcluster.StartProxy(t, cheap, cluster.PeerURL(0))
	n.addTenant("b", "/b/")
	clients := map[string]*clientv3.Client{}
	for _, user := range []string{"a", "b"} {
		c, err := clientv3.New(clientv3.Config{
			Endpoints: []string{p.ClientAddr()}, DialTimeout: time.Minute, Username: user, Password: "pw " + user, Logger: zap.NewNop(), DialOptions: deadline.DialOptions(t),
		})
		must(t)(c, err)
		t.Cleanup(func() { c.Close() })
		clients[user] = c
	}
	outcome{t: t}.of(clients["a"].Get(ctx, "early", clientv3.WithRev(1))).is(rpctypes.ErrCompacted)

	// Both hold a lock and lead an election of the same name, by the library and by the services.
	for user, c := range clients {
		must(t)(grantWithID(ctx, c, timestampID))
		useLease(t, c, timestampID, c.Watch(ctx, "k", clientv3.WithPrevKV(), clientv3.WithRev(revisionOfPut(t, n.root, "outside"))))
		must(t)(grantWithID(ctx, c, timestampID))
		session, err := concurrency.NewSession(c, concurrency.WithLease(timestampID))
		must(t)(session, err)
		lease := int64(session.Lease())
		must(t)(nil, concurrency.NewMutex(session, "mutex").TryLock(ctx))
		must(t)(nil, concurrency.NewElection(session, "vote").Campaign(ctx, user))
		lock, err := lpb.NewLockClient(c.ActiveConnection()).Lock(ctx, &lpb.LockRequest{Name: []byte("lock"), Lease: lease})
		if err != nil || string(lock.Key) != fmt.Sprintf("lock/%x", lease) {
			t.Fatalf("%s: lock %v, %v", user, lock, err)
		}
		observing, stop := context.WithCancel(ctx)
		leaders, err := epb.NewElectionClient(c.ActiveConnection()).Observe(observing, &epb.LeaderRequest{Name: []byte("vote")})
		must(t)(leaders, err)
		if leader, err := leaders.Recv(); err != nil || string(leader.Kv.Value) != user || leader.Kv.Lease != lease {
			t.Errorf("%s: leader %v, %v", user, leader, err)
		}
		stop()
		waiter, err := concurrency.NewSession(c)
		must(t)(waiter, err)
		queued := c.Watch(ctx, "lock/", clientv3.WithPrefix(), clientv3.WithRev(lock.Header.Revision+1))
		got := make(chan error, 1)
		go func() {
			_, err := lpb.NewLockClient(c.ActiveConnection()).Lock(ctx, &lpb.LockRequest{Name: []byte("lock"), Lease: int64(waiter.Lease())})
			got <- err
		}()
		deadline.Receive(t, queued)
		must(t)(lpb.NewLockClient(c.ActiveConnection()).Unlock(ctx, &lpb.UnlockRequest{Key: lock.Key}))
		must(t)(nil, deadline.Receive(t, got))
	}

	// A large revision is sent in encoded pieces.
	b := clients["b"]
	for i := range 40 {
		var puts []clientv3.Op
		for j := range 100 {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("many/%02d%02d", i, j), strings.Repeat("v", 100)))
		}
		must(t)(b.Txn(ctx).Then(puts...).Commit())
	}
	sizes := map[string]int64{}
	for user, c := range clients {
		status, err := c.Status(ctx, p.ClientAddr())
		must(t)(status, err)
		sizes[user] = status.DbSize
	}
	if sizes["a"] > 10_000 || sizes["b"] < 200_000 {
		t.Errorf("the sizes are %v", sizes)
	}
	stream, err := clients["a"].Snapshot(ctx)
	must(t)(stream, err)
	if file, err := io.ReadAll(stream); err != nil || !bytes.Contains(file, []byte("early")) || bytes.Contains(file, []byte("many/")) {
		t.Errorf("the snapshot of one tenant lacks its keys or has the other's: %d bytes, %v", len(file), err)
	}
	deleted, err := b.Delete(ctx, "many/", clientv3.WithPrefix())
	must(t)(deleted, err)
	r := deadline.Receive(t, b.Watch(ctx, "many/", clientv3.WithPrefix(), clientv3.WithRev(deleted.Header.Revision), clientv3.WithPrevKV()))
	if len(r.Events) != 4000 || string(r.Events[3999].Kv.Key) != "many/3999" || string(r.Events[0].PrevKv.Key) != "many/0000" {
		t.Errorf("%d events of a large delete, %v", len(r.Events), r.Err())
	}

	login, err := b.Authenticate(ctx, "b", "pw b")
	must(t)(login, err)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+p.ClientAddr()+"/v3/kv/put", strings.NewReader(`{"key": "anNvbg==", "lease": "1800000000000"}`))
	must(t)(request, err)
	request.Header.Set("Authorization", login.Token)
	response, err := http.DefaultClient.Do(request)
	must(t)(response, err)
	response.Body.Close()
	if got, err := b.Get(ctx, "json"); err != nil || got.Count != 1 || got.Kvs[0].Lease != timestampID {
		t.Errorf("a put over the JSON gateway: the tenant finds %v, %v", got, err)
	}
	if got, err := n.root.Get(ctx, "/b/json"); err != nil || got.Count != 1 {
		t.Errorf("a put over the JSON gateway: %s; root finds %v, %v", response.Status, got, err)
	}
}

func TestTenantLimitsQuotaAndAuditLog(t *testing.T) {
	t.Parallel()
	log := filepath.Join(t.TempDir(), "audit")
	n := startForTenants(t, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost, c.Audit.Path = 4, log }})
	o, ctx := outcome{t: t}, t.Context()
	a, b, u := n.addTenant("a", "/a/"), n.addTenant("b", "/b/"), n.as("u")
	set := func(limit *adminpb.Limit) {
		must(t)(n.tenants().SetTenant(ctx, &adminpb.SetTenantRequest{Name: "a", Users: []string{"a", "u"}, SetUsers: true, Limit: limit}))
	}
	one := new(int64(1))
	set(&adminpb.Limit{Leases: one, Watchers: one})
	lease, err := a.Grant(ctx, 3600)
	must(t)(lease, err)
	o.of(u.Grant(ctx, 3600)).is(rpctypes.ErrTooManyRequests)
	o.of(b.Grant(ctx, 3600)).is(nil)
	must(t)(u.Revoke(ctx, lease.ID))
	o.of(u.Grant(ctx, 3600)).is(nil)
	watch := func(c *clientv3.Client) outcome {
		return o.of(nil, new(deadline.Receive(t, c.Watch(ctx, "k", clientv3.WithCreatedNotify()))).Err())
	}
	watch(a).is(nil)
	watch(u).is(rpctypes.ErrTooManyRequests)
	watch(b).is(nil)

	must(t)(quotasOf(n.root).SetQuota(ctx, &adminpb.SetQuotaRequest{Prefix: []byte("/b/"), Keys: one, Bytes: new(int64(1 << 20))}))
	revisionOfPut(t, b, "first")
	o.of(b.Put(ctx, "second", "v")).is(rpctypes.ErrNoSpace)
	if status, err := b.Status(ctx, b.Endpoints()[0]); err != nil || status.DbSizeQuota != 1<<20 {
		t.Errorf("status: %v, %v", status, err)
	}

	// One large request uses up the bytes of many minutes.
	set(&adminpb.Limit{BytesPerSecond: one})
	o.of(a.Put(ctx, "k", strings.Repeat("v", 10_000))).is(nil)
	o.of(u.Get(ctx, "k")).is(rpctypes.ErrTooManyRequests)
	o.of(b.Get(ctx, "k")).is(nil)
	newest := revisionOfPut(t, n.root, "outside")
	o.of(a.Compact(ctx, newest)).is(rpctypes.ErrTooManyRequests)
	o.of(b.Compact(ctx, newest)).is(nil)

	n.Close()
	records, err := os.ReadFile(log)
	if !regexp.MustCompile(`"user":"b","tenant":"b".*"key":"first"`).Match(records) {
		t.Errorf("the audit log lacks the tenant's put: %v\n%s", err, records)
	}
}

// Each tenant has keys, a watcher, a lease and a compaction of its own.
func TestManyTenants(t *testing.T) {
	t.Parallel()
	tenants := 30
	if os.Getenv("HAWSER_FULL_SIZE") != "" {
		tenants = 1000
	}
	n, ctx := startForTenants(t, testcluster.Options{FS: vfs.NewMem()}), t.Context()
	var clients []*clientv3.Client
	var watches []clientv3.WatchChan
	var first []int64
	for i := range tenants {
		c := n.addTenant(fmt.Sprint("t", i), fmt.Sprint("/", i, "/"))
		first = append(first, revisionOfPut(t, c, "old"))
		clients, watches = append(clients, c), append(watches, c.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(first[i]+1)))
	}
	for i, c := range clients {
		lease, err := c.Grant(ctx, 3600)
		must(t)(lease, err)
		outcome{t: t}.of(c.Get(ctx, "old", clientv3.WithRev(first[i]))).is(nil)
		revision := revisionOfPut(t, c, c.Username, clientv3.WithLease(lease.ID))
		if r := deadline.Receive(t, watches[i]); len(r.Events) != 1 || string(r.Events[0].Kv.Key) != c.Username {
			t.Fatalf("%s got the events %v, %v", c.Username, r.Events, r.Err())
		}
		must(t)(c.Compact(ctx, revision))
		outcome{t: t}.of(c.Get(ctx, "old", clientv3.WithRev(first[i]))).is(rpctypes.ErrCompacted)
		if leases, err := c.Leases(ctx); err != nil || len(leases.Leases) != 1 {
			t.Fatalf("%s has the leases %v, %v", c.Username, leases, err)
		}
	}
}

// A JWT names only its user, and stays valid when that user is deleted.
func TestOldJWTDoesNotReachTheTenantOfANamesake(t *testing.T) {
	t.Parallel()
	key := filepath.Join(t.TempDir(), "key")
	must(t)(nil, os.WriteFile(key, []byte("a secret that is long enough for HS256"), 0o600))
	n := startForTenants(t, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost, c.AuthToken = 4, "jwt,sign-method=HS256,priv-key="+key }})
	old, conn := withToken(t, n.as("u")), n.Client().ActiveConnection()
	must(t)(n.root.UserDelete(t.Context(), "u"))
	lease, err := n.addTenant("u", "/u/").Grant(t.Context(), 3600)
	must(t)(lease, err)
	for method, req := range map[string]proto.Message{
		pb.KV_Range_FullMethodName: &pb.RangeRequest{Key: []byte("k")}, pb.KV_Compact_FullMethodName: &pb.CompactionRequest{Revision: 1},
		pb.Lease_LeaseGrant_FullMethodName: &pb.LeaseGrantRequest{TTL: 9}, pb.Lease_LeaseLeases_FullMethodName: &pb.LeaseLeasesRequest{},
		pb.Lease_LeaseTimeToLive_FullMethodName: &pb.LeaseTimeToLiveRequest{ID: int64(lease.ID)},
		pb.Lease_LeaseKeepAlive_FullMethodName:  &pb.LeaseKeepAliveRequest{ID: int64(lease.ID)},
		pb.Lease_LeaseRevoke_FullMethodName:     &pb.LeaseRevokeRequest{ID: int64(lease.ID)},
		pb.Maintenance_Status_FullMethodName:    &pb.StatusRequest{}, pb.Maintenance_Snapshot_FullMethodName: &pb.SnapshotRequest{},
	} {
		if err := exchange(old, conn, method, req, &emptypb.Empty{}); !errors.Is(err, rpctypes.ErrGRPCAuthOldRevision) {
			t.Errorf("%s: %v", method, err)
		}
	}
}

func TestWatcherWithoutPermissionGetsNoEventOfATenant(t *testing.T) {
	t.Parallel()
	n, ctx := startForTenants(t, testcluster.Options{FS: vfs.NewMem()}), t.Context()
	n.permit(clientv3.PermRead, "/", "0")
	watch := n.as("u").Watch(ctx, "/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	deadline.Receive(t, watch)
	wantEvent := func(revision int64) {
		t.Helper()
		if r := deadline.Receive(t, watch); len(r.Events) != 1 || r.Events[0].Kv.ModRevision != revision {
			t.Fatalf("got %v, %v; want the event of revision %d", r.Events, r.Err(), revision)
		}
	}
	wantEvent(revisionOfPut(t, n.addRiskyTenant("a", "/a/"), "permitted"))
	must(t)(n.root.UserDelete(ctx, "u"))
	revisionOfPut(t, n.addTenant("b", "/b/"), "secret")
	if r := deadline.Receive(t, watch); len(r.Events) > 0 || r.Err() == nil {
		t.Errorf("a deleted user's watcher got %v, %v", r.Events, r.Err())
	}
}
