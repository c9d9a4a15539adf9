package follow

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

func (s *site) awaitError(text string) *adminpb.FollowStatus {
	s.Helper()
	return s.awaitStatus("the error "+text, func(st *adminpb.FollowStatus) bool { return strings.Contains(st.Error, text) })
}

func TestForceIsRefusedWhileTheTaskHearsTheSource(t *testing.T) {
	r, h := newRig(t), new(hooks)
	a, b := r.hawser(1, nil), r.hawser(1, h)
	b.follow(a.settings())
	r.keepWriting(a.Client).awaitFollowed(b)
	h.always(beforeIdentify, fail) // Only the task's connection works.
	r.wantError(b.force(), codes.FailedPrecondition, "still answers")
	deadline.Receive(t, h.always(beforeRevision, func(t *background.Task) error { // Only its watch works.
		t.Sleep(background.Forever)
		return context.Canceled
	}))
	r.wantError(b.force(), codes.FailedPrecondition, "still answers")
	r.wantWritable(b.Client, false)
}

func TestForceNeedsAFinishedLoad(t *testing.T) {
	r, h := newRig(t), new(hooks)
	a, b := r.hawser(1, nil), r.hawser(1, h)
	r.write(a.Client, 1, 5)
	loads := h.always(beforeSnapshot, fail)
	r.must(nil, b.start(a.settings()))

	// Each failed load has cost the source a snapshot.
	first, _, third := deadline.Receive(t, loads), deadline.Receive(t, loads), deadline.Receive(t, loads)
	if apart := third.Sub(first); apart < 3*time.Second {
		t.Errorf("three loads within %v", apart)
	}
	a.cluster.Nodes[0].Kill()
	r.wantError(b.force(), codes.FailedPrecondition, "load has not finished")
	b.awaitPhase(adminpb.FollowPhase_FOLLOW_PHASE_LOADING)
	b.stop()
	r.wantError(b.force(), codes.FailedPrecondition, "load has not finished")
}

func TestTheWayBackIsBehindSinceThePromotion(t *testing.T) {
	r, h := newRig(t), new(hooks)
	a, b := r.hawser(1, h), r.hawser(1, nil)
	b.follow(a.settings())
	promotion := b.promote()
	h.at(beforeRevision, func(*background.Task) error { // It passes for the command, but not for the task.
		h.always(beforeRevision, fail)
		return nil
	})
	r.must(nil, a.start(b.settings()))
	a.stop()
	r.must(nil, a.force())
	if got := a.awaitPhase(phaseNone).Promotion.CompleteUnixMs; got != promotion.HeldUnixMs {
		t.Errorf("writes may be lost after %d, and the promotion was at %d", got, promotion.HeldUnixMs)
	}
}

func TestForceDoesNotLiftTheFenceOfAPromotion(t *testing.T) {
	r := newRig(t)
	a, b := r.hawser(1, nil), r.hawser(1, nil)
	b.follow(a.settings())
	b.promote()
	r.wantError(a.force(), codes.FailedPrecondition, "hawser follow fence")
	r.wantWritable(a.Client, false)
	r.must(a.admin.Fence(r.ctx, &adminpb.FenceRequest{}))
	r.must(nil, a.force())
	r.wantWritable(a.Client, true)
}

func TestNoFenceOfAFailedAttemptIsForgotten(t *testing.T) {
	r, h := newRig(t), new(hooks)
	a, b, other := r.hawser(1, nil), r.hawser(1, h), r.hawser(1, nil)
	b.follow(a.settings())
	h.at(beforeFence, fail)
	b.wantFailure(a.Client, errInjected.Error())
	token := b.awaitPhase(phaseFollowing).Promotion.FenceToken
	fenceLate := func() { r.must(a.admin.Fence(r.ctx, &adminpb.FenceRequest{Token: token})) }

	// No session gets as far as its polls.
	counts := h.always(beforeCount, fail)
	r.must(nil, b.start(a.settings()))
	deadline.Receive(t, counts)
	fenceLate()
	a.awaitPhase(phaseNone)

	// No session runs.
	frozen := make(chan struct{})
	h.at(beforeIdentify, func(t *background.Task) error {
		close(frozen)
		t.Sleep(background.Forever)
		return context.Canceled
	})
	deadline.Receive(t, frozen)
	fenceLate()
	b.stop()
	a.awaitPhase(phaseNone)

	// The endpoints lead to a cluster that has no fence.
	h = new(hooks)
	c := r.hawser(1, h)
	c.follow(a.settings())
	releases := h.always(beforeRelease, fail)
	h.at(afterFence, fail)
	c.beginPromotion()
	deadline.Receive(t, releases)
	h.elsewhere.Store(other.settings())
	c.awaitPhase(phaseHalted)
	if st := c.stop(); !st.Promotion.FenceRemains {
		t.Errorf("the source is fenced, and the status is %v", st)
	}
}

func TestAnOutdatedEndpointIsLeftOut(t *testing.T) {
	r := newRig(t)
	etcd, other, s := r.etcd(processes.Options{}), r.hawser(1, nil), r.hawser(1, nil)
	r.write(etcd.Client, 1, 5)
	s.follow(etcd.settings())
	both := other.settings()
	both.Endpoints = []string{"http://" + both.Endpoints[0], etcd.settings().Endpoints[0]}
	for range 5 {
		r.must(s.admin.StartFollowing(r.ctx, &adminpb.StartFollowingRequest{Source: both, Forward: true}))
	}
	r.await("forwarding", func() bool { _, err := s.Put(r.ctx, "first", ""); return err == nil })
	for i := range 20 {
		r.must(s.Put(r.ctx, fmt.Sprint("forwarded/", i), ""))
	}
	if stray, err := r.contents(other.Client); err != nil || stray.Count != 0 {
		t.Errorf("the other cluster has %v, %v", stray, err)
	}

	member := etcd.cluster.Members[0]
	member.Kill()
	s.awaitError("belongs to cluster")
	r.must(nil, member.Start())
	s.awaitStatus("no error", func(st *adminpb.FollowStatus) bool { return st.Phase == phaseFollowing && st.Error == "" })
}

func TestRepeatedChangesOfUsersAreCopiedLessOften(t *testing.T) {
	onlyInLongRuns(t)
	r, h := newRig(t), new(hooks)
	a, b := r.hawser(1, nil), r.hawser(1, h)
	b.follow(a.settings())
	snapshots := h.always(beforeAuthSnapshot, pass)
	var times [4]time.Time
	for i := range times {
		r.must(a.RoleAdd(r.ctx, fmt.Sprint("role", i)))
		times[i] = deadline.Receive(t, snapshots)
		r.await("the role", func() bool { _, err := b.RoleGet(asFollower(r.ctx), fmt.Sprint("role", i)); return err == nil })
	}
	if apart := times[3].Sub(times[0]); apart < 7*time.Second {
		t.Errorf("four snapshots within %v", apart)
	}
}

func TestAFollowerWithoutSpaceBacksOff(t *testing.T) {
	r, h := newRig(t), new(hooks)
	a, b := r.hawser(1, nil), r.hawser(1, h)
	b.follow(a.settings())
	r.keepWriting(a.Client).awaitFollowed(b)
	alarm := func(action pb.AlarmRequest_AlarmAction) {
		r.must(pb.NewMaintenanceClient(b.ActiveConnection()).Alarm(r.ctx, &pb.AlarmRequest{Action: action, Alarm: pb.AlarmType_NOSPACE, MemberID: 7}))
	}
	sessions := h.always(beforeCount, pass)
	alarm(pb.AlarmRequest_ACTIVATE)
	first, second := deadline.Receive(t, sessions), deadline.Receive(t, sessions)
	if apart := second.Sub(first); apart < 2*time.Second {
		t.Errorf("the second and third attempts are %v apart", apart)
	}
	b.awaitError("space")
	alarm(pb.AlarmRequest_DEACTIVATE)
	r.must(nil, b.start(a.settings())) // It ends the pause.
	r.keepWriting(a.Client).awaitFollowed(b)
}

func TestALeaseThatIsGrantedAgainGetsItsNewTTL(t *testing.T) {
	r := newRig(t)
	etcd, s := r.etcd(processes.Options{}), r.hawser(1, nil)
	grant := func(ttl int64) {
		r.must(pb.NewLeaseClient(etcd.ActiveConnection()).LeaseGrant(r.ctx, &pb.LeaseGrantRequest{ID: 7, TTL: ttl}))
	}
	grant(1000)
	s.follow(etcd.settings())
	r.must(etcd.Revoke(r.ctx, 7))
	grant(2000)
	r.await("the new TTL", func() bool { return maps.Equal(r.leases(etcd.Client), r.leases(s.Client)) })
}

func TestALeaseThatIsGrantedAgainJustBeforeTheFence(t *testing.T) {
	r, h := newRig(t), new(hooks)
	etcd, s := r.etcd(processes.Options{}), r.hawser(1, h)
	leases := pb.NewLeaseClient(etcd.ActiveConnection())
	r.must(leases.LeaseGrant(r.ctx, &pb.LeaseGrantRequest{ID: 7, TTL: 1000}))
	s.follow(etcd.settings())
	h.at(beforeFence, func(*background.Task) error {
		_, err := etcd.Revoke(r.ctx, 7)
		if err == nil {
			_, err = leases.LeaseGrant(r.ctx, &pb.LeaseGrantRequest{ID: 7, TTL: 2000})
		}
		if err == nil {
			_, err = etcd.Put(r.ctx, "key", "", clientv3.WithLease(7))
		}
		return err
	})
	s.promote()
	if got := r.leases(s.Client); got[7] != 2000 {
		t.Errorf("the leases are %v", got)
	}
}

func TestASourceThatBecomesAFollowerIsAnError(t *testing.T) {
	r, h := newRig(t), new(hooks)
	a, chosen, left := r.hawser(1, nil), r.hawser(1, nil), r.hawser(1, h)
	chosen.follow(a.settings())
	left.follow(a.settings())
	h.blind.Store(true)
	chosen.promote()
	a.follow(chosen.settings())
	h.blind.Store(false)
	left.awaitError("itself a follower")
}
