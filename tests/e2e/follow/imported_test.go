package follow

import (
	"fmt"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

func TestImportedTenantMovesOutAgain(t *testing.T) {
	r := newRig(t)
	d, own := r.departing(1), r.hawser(1, new(hooks))
	bob := d.loginAs("bob")
	for _, key := range []string{"once", "twice", "twice", "later"} {
		r.must(bob.Put(r.ctx, key, "v"))
	}
	importTenant(serving{t, r.ctx}, bob, online.ImportTarget{Tenant: "alice", Conn: d.ActiveConnection(), Timeout: time.Minute})
	r.must(d.alice.Put(r.ctx, "later", "w"))
	list := func(c *clientv3.Client) string {
		all, err := c.Get(r.ctx, "", clientv3.WithPrefix())
		r.must(all, err)
		return fmt.Sprint(all.Count, all.Kvs)
	}
	want := list(d.alice)
	r.must(own.admin.StartFollowing(r.ctx, &adminpb.StartFollowingRequest{Source: d.source(), AllowAnonymous: true}))
	own.awaitPhase(phaseFollowing)
	d.allow(true)
	own.promote()
	if got := list(own.Client); got != want {
		t.Errorf("the cluster has %s, and the tenant had %s", got, want)
	}
}

// An import beside the source makes its revision jump, and compacts none of its keys.
func TestMoveInHaltsAtItsCeiling(t *testing.T) {
	r := longMove(t)
	d, a := r.departing(1), r.arrival(1, nil)
	r.must(nil, a.start(d.source(), false))
	put, err := d.alice.Put(r.ctx, "k", "v")
	r.must(put, err)
	a.awaitRevision(put.Header.Revision)
	r.must(adminpb.NewTenantsClient(d.ActiveConnection()).CreateTenant(r.ctx, &adminpb.CreateTenantRequest{Name: "carol", Prefix: []byte("carol/")}))
	importTenant(serving{t, r.ctx}, d.alice, online.ImportTarget{Tenant: "carol", Conn: d.ActiveConnection(), Timeout: time.Minute})
	r.must(d.alice.Put(r.ctx, "k", "w"))
	a.awaitError(phaseHalted, "has set aside")
}
