package follow

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// departing is a cluster with the tenants "alice" and "bob", who keeps writing. Its client is root's.
type departing struct {
	*site
	alice *clientv3.Client
	bob   *writer
}

func (s *site) loginAs(user string) *clientv3.Client {
	return serving{s.T, s.ctx}.dialWith(clientv3.Config{Endpoints: s.settings().Endpoints, Username: user, Password: "secret"})
}

func (s *site) enableUsers(users ...string) {
	for _, user := range append(users, "root") {
		s.must(s.UserAdd(s.ctx, user, "secret"))
	}
	s.must(s.UserGrantRole(s.ctx, "root", "root"))
	s.must(s.AuthEnable(s.ctx))
	s.use(s.loginAs("root"))
}

func (r rig) departing(nodes int) departing {
	s := &site{rig: r, cluster: testcluster.StartCluster(r, nodes, testcluster.Options{
		Splits: []string{"alice/k/5"}, Configure: func(c *config.Config) { c.BcryptCost = 4 },
	})}
	s.use(s.cluster.Nodes[0].Client())
	for _, n := range s.cluster.Nodes {
		r.await("the first cut", func() bool { return n.Inside().Core().Version.Known() })
	}
	s.enableUsers("alice", "alice-reader", "bob", "bob-reader")
	for _, name := range []string{"alice", "bob"} {
		r.must(adminpb.NewTenantsClient(s.ActiveConnection()).CreateTenant(r.ctx, &adminpb.CreateTenantRequest{
			Name: name, Prefix: []byte(name + "/"), Users: []string{name}, ReadOnlyUsers: []string{name + "-reader"},
		}))
	}
	return departing{s, s.loginAs("alice"), r.keepWriting(s.loginAs("bob"))}
}

func (d departing) source() *adminpb.FollowSource {
	return &adminpb.FollowSource{Endpoints: d.settings().Endpoints, Login: "alice", Password: "secret"}
}

func (d departing) allow(allowed bool) {
	d.must(adminpb.NewTenantDeparturesClient(d.ActiveConnection()).AllowMove(d.ctx, &adminpb.AllowMoveRequest{Name: "alice", Revoke: !allowed}))
}

func (d departing) set(r *adminpb.SetTenantRequest) {
	d.must(adminpb.NewTenantsClient(d.ActiveConnection()).SetTenant(d.ctx, r))
}

func (d departing) fence(c *clientv3.Client, r *adminpb.FenceRequest) error {
	_, err := adminpb.NewFollowClient(c.ActiveConnection()).Fence(d.ctx, r)
	return err
}

// awaitNeighbour returns once bob has raised the revision.
func (d departing) awaitNeighbour() {
	before := d.bob.acknowledged.Load()
	d.await("the neighbour's writes", func() bool { return d.bob.acknowledged.Load() > before+2 })
}

// followTenant follows with a cluster that has authentication off.
func (s *site) followTenant(source *adminpb.FollowSource) {
	s.Helper()
	s.must(s.admin.StartFollowing(s.ctx, &adminpb.StartFollowingRequest{Source: source, AllowAnonymous: true}))
	s.awaitPhase(phaseFollowing)
}

func errorOf(_ any, err error) error { return err }

func TestTenantMovesOutWithItsRevisions(t *testing.T) {
	r := newRig(t)
	h := new(hooks)
	d, own := r.departing(1), r.hawser(1, h)
	compacted := r.write(d.alice, 1, 20)
	r.must(d.alice.Compact(r.ctx, compacted))
	const wide = -7
	r.must(pb.NewLeaseClient(d.alice.ActiveConnection()).LeaseGrant(r.ctx, &pb.LeaseGrantRequest{ID: wide, TTL: 600}))
	r.must(d.alice.Put(r.ctx, "leased", "v", clientv3.WithLease(wide)))

	start := &adminpb.StartFollowingRequest{Source: d.source(), Forward: true}
	r.check(own.Client, start).want("error refused --allow-anonymous", "authentication off").want("warning move-not-allowed", "hawser tenant allow-move alice").
		want("warning users-not-copied", "").want("warning auto-compaction", "retention").want("note backups", "").wantNoOther()
	own.enableUsers()
	r.must(own.admin.StartFollowing(r.ctx, start))
	own.awaitPhase(phaseFollowing)
	r.write(own.Client, 2, 20)
	if _, err := own.RoleAdd(r.ctx, "late"); err == nil || !strings.Contains(err.Error(), "after `hawser follow promote`") {
		t.Errorf("a change of roles while following: %v", err)
	}
	d.allow(true)

	// A failed attempt leaves the tenant the only writer.
	h.at(afterFence, func(*background.Task) error { return errors.New("interrupted") })
	if p := own.outcome(own.beginPromotion()); !strings.Contains(p.Error, "interrupted") {
		t.Fatalf("the interrupted promotion: %v", p)
	}
	last, err := d.alice.Put(r.ctx, "last", "v")
	r.must(last, err)
	history, leases := r.history(d.alice, compacted, last.Header.Revision), r.leases(d.alice)

	// This client uses both clusters in turn, until the new one has taken a write of its own.
	var client sync.WaitGroup
	defer client.Wait()
	client.Go(func() {
		var seen, version int64
		for promoted := false; !promoted && !t.Failed(); {
			promoted = own.cluster.Nodes[0].Inside().Core().FollowStatus().Phase == adminpb.FollowPhase_FOLLOW_PHASE_NONE
			if got, err := pb.NewKVClient(d.alice.ActiveConnection()).Range(r.ctx, &pb.RangeRequest{Key: []byte("n"), Serializable: true}); err == nil {
				seen = max(seen, got.Header.Revision)
			}
			got, getErr := own.Get(r.ctx, "n")
			put, err := own.Put(r.ctx, "n", "v", clientv3.WithPrevKV())
			if err = errors.Join(getErr, err); err != nil || got.Header.Revision < seen || put.Header.Revision <= seen || put.PrevKv.GetVersion() != version {
				t.Errorf("after revision %d and version %d: %v, %v, %v", seen, version, got, put, err)
				return
			}
			seen, version = put.Header.Revision, version+1
		}
	})
	h.at(afterDrain, func(*background.Task) error { d.awaitNeighbour(); return nil })
	own.promote()
	d.awaitNeighbour()
	r.wantWritable(d.alice, false)
	if got := r.history(own.Client, compacted, last.Header.Revision); !slices.Equal(got, history) {
		t.Errorf("the history is %v\nand was %v", got, history)
	}
	if got := r.leases(own.Client); !maps.Equal(got, leases) || got[wide] != 600 {
		t.Errorf("the leases are %v, and were %v", got, leases)
	}
	if _, err := own.Get(r.ctx, "k", clientv3.WithRev(compacted-1)); !errors.Is(err, rpctypes.ErrCompacted) {
		t.Errorf("a read below the tenant's floor: %v", err)
	}
	r.wantWritable(own.cluster.Nodes[0].Client(), false) // It has kept its users.
}

func TestTenantFenceNeedsConsentAndStopsOnlyThatTenant(t *testing.T) {
	r := newRig(t)
	d := r.departing(1)
	fence := &adminpb.FenceRequest{Token: 5}
	r.wantError(d.fence(d.alice, fence), codes.FailedPrecondition, "allow-move alice")
	d.allow(true)
	r.wantError(d.fence(d.loginAs("alice-reader"), fence), codes.PermissionDenied, "")
	r.wantError(d.fence(d.loginAs("bob"), fence), codes.FailedPrecondition, "allow-move bob")

	// Unlike etcd's client, this one repeats nothing.
	conn, err := grpc.NewClient(d.settings().Endpoints[0], grpc.WithTransportCredentials(insecure.NewCredentials()))
	r.must(conn, err)
	defer conn.Close()
	login, err := d.Authenticate(r.ctx, "alice", "secret")
	r.must(login, err)
	ctx, key := metadata.AppendToOutgoingContext(deadline.Context(t), rpctypes.TokenFieldNameGRPC, login.Token), []byte("k")
	kv, leases := pb.NewKVClient(conn), pb.NewLeaseClient(conn)
	watch := func() pb.Watch_WatchClient {
		stream, err := pb.NewWatchClient(conn).Watch(ctx)
		r.must(stream, err)
		r.must(nil, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: key}}}))
		return stream
	}
	r.must(leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: 1, TTL: 600}))
	r.must(kv.Put(ctx, &pb.PutRequest{Key: key, Lease: 1}))
	open := watch()
	r.must(open.Recv())

	r.must(nil, d.fence(d.alice, fence))
	r.wantError(d.fence(d.alice, &adminpb.FenceRequest{Token: 6}), codes.FailedPrecondition, "already fenced")
	d.allow(false)
	r.must(nil, d.fence(d.alice, fence))
	r.must(nil, d.fence(d.alice, &adminpb.FenceRequest{Token: 6, Release: true}))
	renewals, err := leases.LeaseKeepAlive(ctx)
	r.must(renewals, err)
	r.must(nil, renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
	for call, err := range map[string]error{
		"put":               errorOf(kv.Put(ctx, &pb.PutRequest{Key: key})),
		"a follower's put":  errorOf(kv.Put(asFollower(ctx), &pb.PutRequest{Key: key})),
		"delete":            errorOf(kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: key})),
		"empty transaction": errorOf(kv.Txn(ctx, &pb.TxnRequest{})),
		"get":               errorOf(kv.Range(ctx, &pb.RangeRequest{Key: key})),
		"serializable get":  errorOf(kv.Range(ctx, &pb.RangeRequest{Key: key, Serializable: true})),
		"compaction":        errorOf(kv.Compact(ctx, &pb.CompactionRequest{Revision: 2})),
		"grant":             errorOf(leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 60})),
		"revoke":            errorOf(leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: 1})),
		"TTL":               errorOf(leases.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: 1})),
		"list of leases":    errorOf(leases.LeaseLeases(ctx, &pb.LeaseLeasesRequest{})),
		"renewal":           errorOf(renewals.Recv()),
		"open watch":        errorOf(open.Recv()),
		"new watch":         errorOf(watch().Recv()),
	} {
		if !errors.Is(err, followwire.ErrFenced) {
			t.Errorf("%s: %v", call, err)
		}
	}
	stored, err := d.Get(r.ctx, "alice/k")
	r.must(stored, err)
	for _, err := range []error{
		errorOf(d.Put(r.ctx, "alice/k", "v")), errorOf(d.Delete(r.ctx, "a", clientv3.WithFromKey())), errorOf(d.Revoke(r.ctx, clientv3.LeaseID(stored.Kvs[0].Lease))),
	} {
		r.wantError(err, codes.FailedPrecondition, `tenant "alice" is fenced`)
	}
	r.must(d.Put(r.ctx, "a", "v"))
	d.awaitNeighbour()

	r.must(nil, d.fence(d.alice, &adminpb.FenceRequest{Token: 5, Release: true}))
	r.wantWritable(d.alice, true)
	r.wantError(d.fence(d.alice, fence), codes.FailedPrecondition, "allow-move alice")
	d.allow(true)
	r.must(nil, d.fence(d.alice, &adminpb.FenceRequest{}))
	r.wantError(d.fence(d.alice, &adminpb.FenceRequest{Release: true}), codes.InvalidArgument, "tenant unfence")
	removed, err := adminpb.NewTenantsClient(d.ActiveConnection()).RemoveTenant(r.ctx, &adminpb.RemoveTenantRequest{Name: "alice", DeleteKeys: true})
	if err != nil || removed.RevokedLeases != 1 {
		t.Errorf("the removal of a fenced tenant: %v, %v", removed, err)
	}
}

func TestFencedTenantStandsStillUnderWritesAndExpiries(t *testing.T) {
	onlyInLongRuns(t)
	r := newRig(t)
	d := r.departing(3)
	d.allow(true)
	expire := func(c *clientv3.Client, key string, ttl int64) error {
		lease, err := pb.NewLeaseClient(c.ActiveConnection()).LeaseGrant(r.ctx, &pb.LeaseGrantRequest{TTL: ttl})
		if err != nil {
			return err
		}
		return errorOf(c.Put(r.ctx, key, "v", clientv3.WithLease(clientv3.LeaseID(lease.ID))))
	}
	expiries := d.Watch(r.ctx, "alice/", clientv3.WithPrefix(), clientv3.WithFilterPut(), clientv3.WithRev(1))
	var writers sync.WaitGroup
	for w := range 8 {
		writers.Go(func() {
			var err error
			for i, pace := 0, time.Tick(10*time.Millisecond); err == nil; i++ {
				<-pace
				err = expire(d.alice, fmt.Sprintf("k/%d/%d", w, i), 3)
			}
			if !errors.Is(err, followwire.ErrFenced) {
				t.Errorf("a write that races the fence: %v", err)
			}
		})
	}
	deadline.Receive(t, expiries)
	r.must(nil, d.fence(d.alice, &adminpb.FenceRequest{Token: 5}))
	before, err := r.contents(d.alice)
	r.must(before, err)
	leases := r.leases(d.alice)
	writers.Wait()

	clock := d.Watch(r.ctx, "clock", clientv3.WithFilterPut())
	r.must(nil, expire(d.Client, "clock", 4))
	deadline.Receive(t, clock)
	after, err := r.contents(d.alice)
	if r.must(after, err); fmt.Sprint(after.Kvs) != fmt.Sprint(before.Kvs) || !maps.Equal(r.leases(d.alice), leases) || after.Count == 0 {
		t.Errorf("behind the fence, %d keys and %d leases became %d and %d", before.Count, len(leases), after.Count, len(r.leases(d.alice)))
	}
	r.must(adminpb.NewTenantDeparturesClient(d.ActiveConnection()).Unfence(r.ctx, &adminpb.UnfenceRequest{Name: "alice"}))
	r.await("the expiry of all leases", func() bool {
		left, err := d.alice.Leases(r.ctx)
		return err == nil && len(left.Leases) == 0
	})
}

func TestFollowerOfATenantChecksItsOwnUsers(t *testing.T) {
	r := newRig(t)
	d, own := r.departing(1), r.hawser(1, nil)
	own.enableUsers("app")
	r.must(own.RoleAdd(r.ctx, "app"))
	r.must(own.RoleGrantPermission(r.ctx, "app", "app/", "app0", clientv3.PermissionType(clientv3.PermReadWrite)))
	r.must(own.UserGrantRole(r.ctx, "app", "app"))
	r.must(own.admin.StartFollowing(r.ctx, &adminpb.StartFollowingRequest{Source: d.source(), Forward: true}))
	own.awaitPhase(phaseFollowing)
	if p := own.outcome(own.beginPromotion()); !strings.Contains(p.Error, "allow-move alice") || p.HeldUnixMs != 0 {
		t.Errorf("a promotion without consent: %v", p)
	}

	app := own.loginAs("app")
	mine, err := app.Grant(r.ctx, 600)
	r.must(mine, err)
	r.must(app.Put(r.ctx, "app/k", "v", clientv3.WithLease(mine.ID)))
	r.must(d.UserChangePassword(r.ctx, "alice", "secret")) // This ends the follower's tokens.
	r.must(own.KeepAliveOnce(r.ctx, mine.ID))
	r.must(app.KeepAliveOnce(r.ctx, mine.ID))
	other, err := d.alice.Grant(r.ctx, 600)
	r.must(other, err)
	r.must(d.alice.Put(r.ctx, "private", "v", clientv3.WithLease(other.ID)))
	for call, err := range map[string]error{
		"revoke":         errorOf(app.Revoke(r.ctx, other.ID)),
		"put":            errorOf(app.Put(r.ctx, "private", "w")),
		"delete":         errorOf(app.Delete(r.ctx, "private")),
		"transaction":    errorOf(app.Txn(r.ctx).Then(clientv3.OpPut("app/k", "w"), clientv3.OpGet("private")).Commit()),
		"leased put":     errorOf(app.Put(r.ctx, "app/k", "w", clientv3.WithLease(other.ID))),
		"compaction":     errorOf(app.Compact(r.ctx, other.Revision)),
		"renewal":        errorOf(app.KeepAliveOnce(r.ctx, other.ID)),
		"a lease's keys": errorOf(app.TimeToLive(r.ctx, other.ID, clientv3.WithAttachedKeys())),
		"list of leases": errorOf(app.Leases(r.ctx)),
	} {
		if !errors.Is(err, rpctypes.ErrPermissionDenied) {
			t.Errorf("%s: %v", call, err)
		}
	}
	r.wantWritable(own.cluster.Nodes[0].Client(), false)

	// The follower's login now leads to another tenant.
	d.set(&adminpb.SetTenantRequest{Name: "alice", SetUsers: true, AllowLostLeases: true})
	d.set(&adminpb.SetTenantRequest{Name: "bob", SetUsers: true, Users: []string{"alice", "bob"}})
	r.wantWritable(own.Client, false)
	own.awaitPhase(adminpb.FollowPhase_FOLLOW_PHASE_HALTED)
}

func TestTenantMovesOutWithinItsLimits(t *testing.T) {
	onlyInLongRuns(t)
	r := newRig(t)
	d, own := r.departing(1), r.hawser(1, nil)
	const leases = 400
	for range leases {
		r.must(d.alice.Grant(r.ctx, 600))
	}
	d.set(&adminpb.SetTenantRequest{Name: "alice", Limit: &adminpb.Limit{RequestsPerSecond: new(int64(leases / 2))}})
	d.allow(true)
	own.followTenant(d.source())
	if own.promote(); len(r.leases(own.Client)) != leases {
		t.Errorf("%d leases have moved", len(r.leases(own.Client)))
	}
}

func TestFollowerOfATenantLoadsAgainAfterItsCompaction(t *testing.T) {
	r := newRig(t)
	d, own := r.departing(1), r.hawser(1, nil)
	r.write(d.alice, 1, 20)
	own.followTenant(d.source())
	r.must(own.admin.StopFollowing(r.ctx, &adminpb.StopFollowingRequest{}))
	r.write(d.alice, 2, 20)
	d.awaitNeighbour()
	d.bob.stop()
	r.must(d.alice.Compact(r.ctx, d.bob.acknowledged.Load(), clientv3.WithCompactPhysical()))
	own.followTenant(d.source())
	r.awaitCopy(d.alice, own.Client)
}
