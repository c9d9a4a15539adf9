package follow

import (
	"context"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// directWatcher watches a source until leave is called.
func (r rig) directWatcher(c *clientv3.Client) (leave func()) {
	ctx, leave := context.WithCancel(r.ctx)
	r.nextOf(c.Watch(ctx, "idle", clientv3.WithCreatedNotify()))
	return leave
}

func TestAPromotionRefusesToLeaveClientsOnEtcd(t *testing.T) {
	r := newRig(t)
	e, s := r.etcd(processes.Options{}), r.hawser(1, nil)
	serving(r).forward(e.settings(), s.Client)
	r.keepWriting(s.Client).awaitFollowed(s)
	r.watching(s.Client, "moved")
	promote := func() error { return errorOf(s.admin.Promote(r.ctx, &adminpb.PromoteRequest{})) }

	leave := r.directWatcher(e.Client)
	r.wantRisk(promote(), risk.AllowDirectClients, "watch streams: 1")
	leave()
	writer := r.keepWriting(e.Client)
	writer.awaitFollowed(s)
	r.wantRisk(promote(), risk.AllowDirectClients, "clients still use the source")
	writer.stop()
	if st := s.awaitPhase(phaseFollowing); st.Promotion != nil {
		t.Fatalf("a refusal has begun %v", st.Promotion)
	}

	r.must(nil, promote())
	s.awaitPhase(phaseNone)
}

func TestAPromotionSeesAClientThatCallsEveryFewSeconds(t *testing.T) {
	r := newRig(t)
	e, s := r.etcd(processes.Options{}), r.hawser(1, nil)
	s.follow(e.settings())
	refusal := make(chan error, 1)
	go func() { refusal <- errorOf(s.admin.Promote(r.ctx, &adminpb.PromoteRequest{})) }()
	for polls := time.Tick(5 * time.Second); ; {
		select {
		case <-polls:
			r.must(e.Get(r.ctx, "k"))
		case err := <-refusal:
			r.wantRisk(err, risk.AllowDirectClients, "clients still use the source")
			r.wantWritable(e.Client, true)
			return
		}
	}
}

func TestATenantsPromotionTellsDirectWatchersFromRelayedOnes(t *testing.T) {
	r := newRig(t)
	e, a := r.etcd(processes.Options{}), r.arrival(1, nil)
	r.must(nil, a.start(e.settings(), true))
	a.awaitRevision(0)
	leave := r.directWatcher(e.Client)
	r.wantRisk(errorOf(a.admin.PromoteMove(r.ctx, tenantA)), risk.AllowDirectClients, "watch streams: 1")

	relayed := r.watching(a.user, "k")
	r.must(a.user.Put(r.ctx, "k", ""))
	r.nextEvents(relayed)
	r.wantRisk(errorOf(a.admin.PromoteMove(r.ctx, tenantA)), risk.AllowDirectClients, "watch streams: 1")
	leave()
	r.must(a.admin.PromoteMove(r.ctx, tenantA))
	a.wantOutcome(adminpb.FollowPromotion_STEP_DONE)
}

// A fenced Hawser rejects its clients, so they get no outdated answer.
func TestASwitchoverNeedsNoConsentForTheSourcesClients(t *testing.T) {
	r := newRig(t)
	a, b := r.hawser(1, nil), r.hawser(1, nil)
	b.follow(a.settings())
	r.keepWriting(a.Client).awaitFollowed(b)
	r.check(b.Client, nil).want("warning direct-clients", "rejects their requests")
	r.must(b.admin.Promote(r.ctx, &adminpb.PromoteRequest{}))
	b.awaitPhase(phaseNone)
}

// `make follow-old-etcd` runs this with a version that has the hole.
func TestAPromotionRefusesToSuspendEtcdsChecks(t *testing.T) {
	s := newServing(t)
	g := s.guardedBy(sourceBinary(t), "simple", "simple")
	st, err := g.rootAtSource().Status(s.ctx, "https://"+g.settings.Endpoints[0])
	s.must(st, err)
	admin := adminpb.NewFollowClient(g.root.ActiveConnection())
	_, err = admin.Promote(s.ctx, &adminpb.PromoteRequest{AllowDirectClients: true})
	if err == nil {
		s.await("the promotion", func() bool {
			st, _ := admin.GetFollowStatus(s.ctx, &adminpb.GetFollowStatusRequest{})
			return st.GetPromotion().GetStep() == adminpb.FollowPromotion_STEP_DONE
		})
	}
	app := s.dialWith(clientv3.Config{Endpoints: []string{g.source}, Username: "app", Password: "secret"})
	if _, err := app.UserGrantRole(s.ctx, "app", "root"); err == nil || !strings.Contains(err.Error(), "permission denied") {
		t.Errorf("a user's grant of root to itself on etcd %s has returned %v", st.Version, err)
	}
	if !follow.FenceSuspendsAuth(st.Version) {
		s.must(nil, err)
		return
	}
	s.rig().wantRisk(err, risk.AllowAuthBypass, st.Version)
	s.promote(g.root, false)
}

func TestATenantDoesNotMoveOutWithoutTheLeaseOfAKey(t *testing.T) {
	r := newRig(t)
	d, own := r.departing(1), r.hawser(1, nil)
	roots, err := d.Grant(r.ctx, 600)
	r.must(roots, err)
	r.must(d.Put(r.ctx, "alice/lock", "", clientv3.WithLease(roots.ID)))
	d.allow(true)
	own.followTenant(d.source())
	if p := own.outcome(own.beginPromotion()); !strings.Contains(p.Error, `"lock"`) || p.HeldUnixMs != 0 {
		t.Fatalf("the promotion is %v", p)
	}
	r.must(d.Revoke(r.ctx, roots.ID))
	own.promote()
}
