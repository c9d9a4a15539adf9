package follow

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestStandbyKeepsTenants(t *testing.T) {
	s := newServing(t)
	start := func() string {
		n := testcluster.StartCluster(s, 1, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost = 4 }}).Nodes[0].Inside()
		s.await("the first cut", func() bool { return n.Core().Version.Known() })
		return n.ClientAddr()
	}
	as := func(user, address string) *clientv3.Client {
		return s.dialWith(clientv3.Config{Endpoints: []string{address}, Username: user, Password: "secret"})
	}
	source, standby := start(), start()
	c := s.dial(source)
	for _, user := range []string{"root", "a", "b", "c"} {
		s.must(c.UserAdd(s.ctx, user, "secret"))
	}
	s.must(c.UserGrantRole(s.ctx, "root", "root"))
	s.must(c.AuthEnable(s.ctx))
	root := as("root", source)
	create := func(name string) {
		s.must(adminpb.NewTenantsClient(root.ActiveConnection()).CreateTenant(s.ctx, &adminpb.CreateTenantRequest{Name: name, Prefix: []byte(name + "/"), Users: []string{name}}))
	}
	create("a")
	s.must(as("a", source).Put(s.ctx, "first", "v"))
	// These leases have no keys. The first comes with the load, and the second with a poll.
	const loaded, polled = 1 << 50, -3
	grant := func(c *clientv3.Client, id int64) {
		s.must(pb.NewLeaseClient(c.ActiveConnection()).LeaseGrant(s.ctx, &pb.LeaseGrantRequest{ID: id, TTL: 600}))
	}
	grant(as("a", source), loaded)
	admin := adminpb.NewFollowClient(s.dial(standby).ActiveConnection())
	s.must(admin.StartFollowing(s.ctx, &adminpb.StartFollowingRequest{
		Source: &adminpb.FollowSource{Endpoints: []string{source}, Login: "root", Password: "secret"}, Forward: true,
	}))
	var a, b *clientv3.Client
	s.await("the load", func() bool {
		st, err := s.dial(standby).AuthStatus(s.ctx)
		return err == nil && st.Enabled
	})
	standbyRoot := as("root", standby)
	s.await("the end of the load", func() bool {
		st, _ := adminpb.NewFollowClient(standbyRoot.ActiveConnection()).GetFollowStatus(s.ctx, &adminpb.GetFollowStatusRequest{})
		return st.GetPhase() == adminpb.FollowPhase_FOLLOW_PHASE_FOLLOWING
	})

	// A forwarded request is translated once, by the source.
	a = as("a", standby)
	lease, err := a.Grant(s.ctx, 600)
	s.must(lease, err)
	put, err := a.Put(s.ctx, "first", "w", clientv3.WithLease(lease.ID), clientv3.WithPrevKV())
	if s.must(put, err); string(put.PrevKv.GetKey()) != "first" {
		s.Errorf("a forwarded put replaced %v", put.PrevKv)
	}
	s.must(a.KeepAliveOnce(s.ctx, lease.ID))
	s.must(a.Compact(s.ctx, put.Header.Revision))
	create("b")
	grant(a, polled)
	grant(as("b", source), loaded)
	s.must(as("b", source).Put(s.ctx, "second", "v", clientv3.WithLease(loaded)))

	// An import skips revisions, and a key's versions.
	create("c")
	s.must(a.Put(s.ctx, "first", "x", clientv3.WithIgnoreLease()))
	importTenant(s, as("a", source), online.ImportTarget{Tenant: "c", Conn: root.ActiveConnection(), Timeout: time.Minute})

	s.promote(standbyRoot, false)
	if got, err := as("c", standby).Get(s.ctx, "first"); err != nil || got.Count != 1 || got.Kvs[0].Version != 3 {
		s.Errorf("after the promotion, the imported key is %v, %v", got, err)
	}
	a, b = as("a", standby), as("b", standby)
	for c, want := range map[*clientv3.Client]string{a: "first", b: "second"} {
		if got, err := c.Get(s.ctx, "", clientv3.WithPrefix()); err != nil || len(got.Kvs) != 1 || string(got.Kvs[0].Key) != want {
			s.Errorf("after the promotion, %s has %v, %v", c.Username, got, err)
		}
	}
	if _, err := b.Revoke(s.ctx, lease.ID); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
		s.Errorf("a revoke of another tenant's lease: %v", err)
	}
	for _, id := range []clientv3.LeaseID{lease.ID, loaded, polled} {
		s.must(a.Revoke(s.ctx, id))
	}
	s.must(b.Revoke(s.ctx, loaded))
}

func importTenant(s serving, from *clientv3.Client, to online.ImportTarget) {
	to.AllowRevisionJump = true
	stream, err := from.Snapshot(s.ctx)
	s.must(stream, err)
	file, err := io.ReadAll(stream)
	s.must(file, err)
	reader, err := etcdfile.ReadOptions{}.NewReader(bytes.NewReader(file), int64(len(file)))
	s.must(reader, err)
	source, err := online.ReadImport(s.ctx, reader, scratch.Temporary(s.TempDir()), backup.RestoreOptions{BumpRevision: 1e12})
	s.must(source, err)
	defer source.Close()
	s.must(to.Import(s.ctx, source, func(int64) {}))
}
