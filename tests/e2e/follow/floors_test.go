package follow

import (
	"errors"
	"io"
	"math"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// tenantPair is a source with the tenants a and b, and a standby that follows it over a link.
type tenantPair struct {
	serving
	source, standby *node.Node
	link            *lossyLink
	root, a, b      *clientv3.Client
}

func newTenantPair(t *testing.T) *tenantPair { return newTenantPairOn(t, nil) }

// newTenantPairOn gives the source a disk. nil is the real one.
func newTenantPairOn(t *testing.T, sourceDisk vfs.FS) *tenantPair {
	if testing.Short() {
		t.Skip("the removal of held history follows a request timeout later")
	}
	p := &tenantPair{serving: newServing(t)}
	start := func(disk vfs.FS) *node.Node {
		n := testcluster.StartCluster(p, 1, testcluster.Options{FS: disk, Configure: func(c *config.Config) { c.BcryptCost = 4 }}).Nodes[0].Inside()
		p.await("the first cut", func() bool { return n.Core().Version.Known() })
		return n
	}
	p.source, p.standby = start(sourceDisk), start(nil)
	c := p.dial(p.source.ClientAddr())
	for _, user := range []string{"root", "a", "b"} {
		p.must(c.UserAdd(p.ctx, user, "secret"))
	}
	p.must(c.UserGrantRole(p.ctx, "root", "root"))
	p.must(c.AuthEnable(p.ctx))
	p.root = p.as("root", p.source)
	for _, name := range []string{"a", "b"} {
		p.must(adminpb.NewTenantsClient(p.root.ActiveConnection()).CreateTenant(p.ctx, &adminpb.CreateTenantRequest{Name: name, Prefix: []byte(name + "/"), Users: []string{name}}))
	}
	p.a, p.b, p.link = p.as("a", p.source), p.as("b", p.source), p.serving.link(p.source.ClientAddr())
	p.awaitRemoval(p.source, p.compactA())
	p.must(adminpb.NewFollowClient(p.dial(p.standby.ClientAddr()).ActiveConnection()).StartFollowing(p.ctx, &adminpb.StartFollowingRequest{
		Source: &adminpb.FollowSource{Endpoints: []string{p.link.address}, Login: "root", Password: "secret"},
	}))
	p.awaitCopy(p.put(p.a))
	return p
}

func (p *tenantPair) as(user string, n *node.Node) *clientv3.Client {
	return p.dialWith(clientv3.Config{Endpoints: []string{n.ClientAddr()}, Username: user, Password: "secret"})
}

func (p *tenantPair) put(c *clientv3.Client) int64 {
	put, err := c.Put(p.ctx, "key", "v")
	p.must(put, err)
	return put.Header.Revision
}

// compactA has tenant a write and compact physically, and returns its floor.
func (p *tenantPair) compactA() int64 {
	p.put(p.a)
	floor := p.put(p.a)
	p.must(p.a.Compact(p.ctx, floor, clientv3.WithCompactPhysical()))
	return floor
}

func (p *tenantPair) awaitCopy(revision int64) {
	p.await("the copy", func() bool {
		st := p.standby.Core().FollowStatus()
		return st.GetPhase() == adminpb.FollowPhase_FOLLOW_PHASE_FOLLOWING && p.standby.Core().Router.LocalRevision() >= revision
	})
}

func (p *tenantPair) awaitRemoval(n *node.Node, floor int64) {
	p.await("the removal of a's history", func() bool { return n.Core().MVCC.Floor([]byte("a/"), []byte("a0")) >= floor })
}

func (p *tenantPair) loadedTo() int64 { return p.standby.Core().Follow.State().PlaceholdersTo() }

func (p *tenantPair) wantRead(c *clientv3.Client, key string, revision int64, want error) {
	p.Helper()
	if _, err := c.Get(p.ctx, key, clientv3.WithRev(revision), clientv3.WithSerializable()); !errors.Is(err, want) {
		p.Errorf("%s reads %q at revision %d: %v, want %v", c.Username, key, revision, err, want)
	}
}

func TestStandbyOutlastsCompactionsAndKeepsFloors(t *testing.T) {
	p := newTenantPair(t)
	loaded, ofB := p.loadedTo(), p.put(p.b)
	p.awaitCopy(p.put(p.b))
	p.link.setDown(true)
	p.compactA()
	floor := p.compactA()
	p.link.setDown(false)
	p.awaitRemoval(p.standby, floor)
	p.awaitRemoval(p.source, floor)
	if p.loadedTo() != loaded {
		t.Error("the standby has loaded a snapshot again")
	}
	p.promote(p.as("root", p.standby), false)
	a := p.as("a", p.standby)
	p.wantRead(a, "key", floor, nil)
	p.wantRead(a, "key", floor-1, rpctypes.ErrCompacted)
	p.wantRead(p.as("b", p.standby), "key", ofB, nil)
}

func TestStandbyThatHasLostItsHoldLoadsAgain(t *testing.T) {
	p := newTenantPair(t)
	p.link.setDown(true)
	floor := p.compactA()
	p.must(adminpb.NewAdminClient(p.root.ActiveConnection()).SetSettings(p.ctx, &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{BackupHoldMs: new(uint64(200))}}))
	p.await("the end of the hold", func() bool { return p.source.Core().Holds.Lowest() == math.MaxInt64 })
	p.awaitRemoval(p.source, floor)
	p.link.setDown(false)
	p.awaitCopy(p.put(p.b))
	if p.loadedTo() != floor {
		t.Errorf("the standby has loaded up to %d, want %d", p.loadedTo(), floor)
	}
	p.promote(p.as("root", p.standby), false)
}

func TestStandbyKeepsTheFloorOfARemovedTenant(t *testing.T) {
	p := newTenantPair(t)
	outside := p.put(p.root)
	floor := p.compactA()
	p.awaitRemoval(p.standby, floor)
	p.must(adminpb.NewTenantsClient(p.root.ActiveConnection()).RemoveTenant(p.ctx, &adminpb.RemoveTenantRequest{Name: "a"}))
	core := p.standby.Core()
	p.await("the removal of the tenant", func() bool { return core.Auth.View().Tenants().Len() == 1 })
	ofB := p.put(p.b)
	p.must(p.b.Compact(p.ctx, ofB))
	floorOf := func(prefix string) int64 {
		return core.Floors.Floor(core.Auth.View().Tenants(), []byte(prefix+"/"), []byte(prefix+"0"))
	}
	p.await("b's floor", func() bool { return floorOf("b") == ofB })
	if got := floorOf("a"); got < floor {
		t.Errorf("the removed tenant's keys have the floor %d, and their history is removed up to %d", got, floor)
	}
	p.wantRead(p.as("root", p.standby), "key", outside, nil)
}

func TestStandbyThatIsCompactedPastAnImportLoadsAgain(t *testing.T) {
	t.Run("the versions tell", func(t *testing.T) { loadPastAnImport(newTenantPair(t), true) })
	t.Run("the tenant tells", func(t *testing.T) { loadPastAnImport(newTenantPair(t), false) })
}

// loadPastAnImport removes the tenants after the import, or else overwrites the imported key.
func loadPastAnImport(p *tenantPair, remove bool) {
	conn := p.root.ActiveConnection()
	p.link.setDown(true)
	p.must(adminpb.NewAdminClient(conn).SetSettings(p.ctx, &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{BackupHoldMs: new(uint64(200))}}))
	p.await("the end of the hold", func() bool { return p.source.Core().Holds.Lowest() == math.MaxInt64 })
	importTenant(p.serving, p.a, online.ImportTarget{Tenant: "b", Conn: conn, Timeout: time.Minute})
	for _, name := range []string{"a", "b"} { // so that no tenant keeps the history
		if remove {
			p.must(adminpb.NewTenantsClient(conn).RemoveTenant(p.ctx, &adminpb.RemoveTenantRequest{Name: name}))
		} else {
			c := p.as(name, p.source)
			p.must(c.Compact(p.ctx, p.put(c), clientv3.WithCompactPhysical()))
		}
	}
	last := p.put(p.root)
	p.must(p.root.Compact(p.ctx, last))
	p.link.setDown(false)
	p.await("the load", func() bool {
		if st := p.standby.Core().FollowStatus(); st.GetPhase() == phaseHalted {
			p.Fatal(st.Error)
		}
		return p.loadedTo() >= last
	})
	p.awaitCopy(last)
	p.promote(p.as("root", p.standby), false)
}

func TestALoadKeepsTheHistoryThatNobodyCompacted(t *testing.T) {
	t.Run("from a snapshot", func(t *testing.T) { loadBesideFloors(newTenantPair(t)) })
	t.Run("in parts", func(t *testing.T) { loadBesideFloors(newTenantPairOn(t, testcluster.WithoutScratchSpace())) })
}

func loadBesideFloors(p *tenantPair) {
	conn := p.root.ActiveConnection()
	p.link.setDown(true)
	p.must(adminpb.NewAdminClient(conn).SetSettings(p.ctx, &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{BackupHoldMs: new(uint64(200))}}))
	p.await("the end of the hold", func() bool { return p.source.Core().Holds.Lowest() == math.MaxInt64 })
	p.must(adminpb.NewTenantsClient(conn).CreateTenant(p.ctx, &adminpb.CreateTenantRequest{Name: "gone", Prefix: []byte("gone/")}))
	outside, ofB := p.put(p.root), p.put(p.b)
	for range 2 {
		p.put(p.root)
		p.put(p.b)
		p.must(p.root.Put(p.ctx, "gone/key", "v"))
	}
	p.must(adminpb.NewTenantsClient(conn).RemoveTenant(p.ctx, &adminpb.RemoveTenantRequest{Name: "gone"}))
	floor := p.compactA()
	p.awaitRemoval(p.source, floor)
	p.link.setDown(false)
	p.awaitCopy(p.put(p.b))
	if p.loadedTo() != floor {
		p.Fatalf("the standby has loaded up to %d, want %d", p.loadedTo(), floor)
	}
	root := p.as("root", p.standby)
	p.wantRead(root, "key", outside, nil)
	p.wantRead(p.as("b", p.standby), "key", ofB, nil)
	p.wantRead(root, "gone/key", ofB, rpctypes.ErrCompacted)
	p.wantRead(root, "a/key", floor-1, rpctypes.ErrCompacted)
	p.wantRead(root, "a/key", floor, nil)

	// A standby of this standby ignores floors, but must get no placeholder.
	copying := metadata.AppendToOutgoingContext(p.ctx, followwire.FollowerHeader, "1")
	if r := <-root.Watch(copying, "", clientv3.WithPrefix(), clientv3.WithRev(outside)); r.CompactRevision != floor {
		p.Errorf("a follower's watch from below the load gets %v, %v", r.Events, r.Err())
	}
	p.promote(root, false)
	if got := <-root.Watch(p.ctx, "key", clientv3.WithRev(outside)); got.Err() != nil || got.Events[0].Kv.ModRevision != outside {
		p.Errorf("a watch from revision %d gets %v, %v", outside, got.Events, got.Err())
	}
	snapshot, err := root.Snapshot(p.ctx)
	p.must(snapshot, err)
	defer snapshot.Close()
	p.must(io.Copy(io.Discard, snapshot))
}
