package follow

import (
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// An STM reads in transactions, at the revision of its first read.
func TestMoveInServesReadsThatSpanTheSwitch(t *testing.T) {
	r := newRig(t)
	etcd, a := r.etcd(processes.Options{}), r.arrival(1, nil)
	r.must(etcd.Txn(r.ctx).Then(clientv3.OpPut("x", "1"), clientv3.OpPut("y", "2")).Commit())
	r.must(nil, a.start(etcd.settings(), true))
	var p *adminpb.FollowPromotion
	var sums []string
	_, err := concurrency.NewSTM(a.user, func(s concurrency.STM) error {
		x := s.Get("x")
		if p == nil {
			r.must(etcd.Put(r.ctx, "z", "")) // The tenant itself has the source's last revision.
			p = a.promote()
			r.must(a.user.Put(r.ctx, "y", "3"))
		}
		sums = append(sums, x+s.Get("y"))
		return nil
	})
	if err != nil || strings.Join(sums, " ") != "12 13" {
		t.Errorf("the STM has read %q, and returned %v", sums, err)
	}

	put, err := a.as("a", a.user.Endpoints()[0]).Put(r.ctx, "y", "4")
	r.must(put, err)
	old := clientv3.OpGet("y", clientv3.WithRev(p.Revision-1))
	got, err := a.user.Do(r.ctx, old)
	if r.must(got, err); string(got.Get().Kvs[0].Value) != "2" || got.Get().Header.Revision < put.Header.Revision {
		t.Errorf("after a put at %d, a read of the source's history returned %v", put.Header.Revision, got.Get())
	}
	for _, txn := range []clientv3.Txn{
		a.user.Txn(r.ctx).Then(old, clientv3.OpGet("y")),
		a.user.Txn(r.ctx).Then(old, clientv3.OpPut("x", "")),
		a.user.Txn(r.ctx).If(clientv3.Compare(clientv3.Value("y"), "=", "4")).Then(old),
	} {
		if got, err := txn.Commit(); err == nil {
			t.Errorf("a transaction that needs both histories returned %v", got)
		}
	}
}

// The first cluster still has its own state of the move when it takes over again.
func TestMoveInThatAStandbyFinishedStaysFinished(t *testing.T) {
	r := longMove(t)
	etcd, a, second := r.etcd(processes.Options{}), r.arrival(1, nil), r.hawser(1, nil)
	first := &site{rig: r, cluster: a.cluster}
	first.use(a.root)
	handOver := func(from, to *site) {
		to.follow(&adminpb.FollowSource{Endpoints: from.settings().Endpoints, Login: "root", Password: "secret"})
		to.use(to.loginAs("root"))
		to.promote()
	}
	r.await("the first cut", func() bool { return second.cluster.Nodes[0].Inside().Core().Version.Known() })
	r.must(nil, a.start(etcd.settings(), true))
	a.awaitRevision(r.write(a.user, 1, 10))
	handOver(first, second)

	b := &arrival{rig: r, cluster: second.cluster}
	b.use(second.cluster.Nodes[0])
	b.wantClosed()
	b.awaitError(phaseStopped, "an import has closed the tenant")
	r.must(nil, b.start(etcd.settings(), true))
	p := b.promote()
	b.wantMoved(etcd.Client, p)
	handOver(second, first)

	a.use(a.cluster.Nodes[0])
	st := a.awaitStatus("a halt", func(st *adminpb.FollowStatus) bool { return st.Phase == phaseHalted })
	if strings.Contains(st.Error, "the source remains the only writer") {
		t.Errorf("the status of a tenant that accepts writes is %q", st.Error)
	}
	resumed := r.watching(a.user, "new", clientv3.WithRev(p.Revision-1))
	r.must(a.user.Put(r.ctx, "new", ""))
	if got := r.nextOf(resumed); got.CompactRevision == 0 {
		t.Errorf("a watch from a revision of the source got %v", got)
	}
	// The command would go on to empty a tenant that is stopped.
	if st, err := a.admin.StopMove(r.ctx, tenantA); err != nil || st.Phase != phaseNone {
		t.Errorf("abandoning the move returned %v, %v", st, err)
	}
	r.wantWritable(a.user, true)
}

func TestMoveStatusShowsATenantsFence(t *testing.T) {
	r := newRig(t)
	a := r.arrival(1, nil)
	r.must(adminpb.NewTenantDeparturesClient(a.root.ActiveConnection()).AllowMove(r.ctx, &adminpb.AllowMoveRequest{Name: "a"}))
	r.must(adminpb.NewFollowClient(a.user.ActiveConnection()).Fence(r.ctx, &adminpb.FenceRequest{Token: 7}))
	if st, err := a.admin.GetMoveStatus(r.ctx, tenantA); err != nil || st.Phase != phaseFenced || st.FenceToken != 7 {
		t.Errorf("the status is %v, %v", st, err)
	}
}
