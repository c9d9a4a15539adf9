package follow

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/bump"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

var errInjected = errors.New("injected failure")

func fail(*background.Task) error { return errInjected }

func pass(*background.Task) error { return nil }

func (s *site) force() error {
	_, err := s.admin.Promote(s.ctx, &adminpb.PromoteRequest{Force: true})
	return err
}

func (s *site) stop() *adminpb.FollowStatus {
	s.Helper()
	st, err := s.admin.StopFollowing(s.ctx, &adminpb.StopFollowingRequest{})
	s.must(st, err)
	return st
}

func (s *site) wantFailure(source *clientv3.Client, reason string) {
	s.Helper()
	if p := s.outcome(s.beginPromotion()); p.Step != adminpb.FollowPromotion_STEP_FAILED || !strings.Contains(p.Error, reason) {
		s.Fatalf("the promotion is %v, want a failure with %q", p, reason)
	}
	s.wantWritable(s.Client, false)
	if source != nil {
		s.await("a writable source", func() bool { _, err := source.Put(s.ctx, "probe", ""); return err == nil })
		s.awaitCopy(source, s.Client)
	}
}

func TestAFailedPromotionReleasesEtcd(t *testing.T) {
	r, h := newRig(t), new(hooks)
	etcd, s := r.etcd(processes.Options{}), r.hawser(1, h)
	s.follow(etcd.settings())
	for _, point := range []string{beforeFence, afterFence, afterDrain} {
		h.at(point, fail)
		s.wantFailure(etcd.Client, errInjected.Error())
	}
	h.at(afterFence, fail)
	h.at(beforeRelease, fail)
	s.wantFailure(etcd.Client, errInjected.Error())

	alarm := func(action pb.AlarmRequest_AlarmAction, member uint64) error {
		_, err := pb.NewMaintenanceClient(etcd.ActiveConnection()).Alarm(r.ctx, &pb.AlarmRequest{Action: action, Alarm: pb.AlarmType_CORRUPT, MemberID: member})
		return err
	}
	h.at(afterDrain, func(*background.Task) error {
		_, err := etcd.AlarmDisarm(r.ctx, &clientv3.AlarmMember{})
		return err
	})
	s.wantFailure(etcd.Client, "lifted")

	// The request for a fence arrives after its attempt has failed.
	r.must(nil, alarm(pb.AlarmRequest_ACTIVATE, s.awaitPhase(phaseFollowing).Promotion.FenceToken))
	r.await("the release of a late fence", func() bool { _, err := etcd.Put(r.ctx, "probe", ""); return err == nil })

	// Another follower fences the source at the same time, and keeps its fence.
	h.at(beforeFence, func(*background.Task) error { return alarm(pb.AlarmRequest_ACTIVATE, 7) })
	s.wantFailure(nil, "another follower")
	if list, err := etcd.AlarmList(r.ctx); err != nil || len(list.Alarms) != 1 || list.Alarms[0].MemberID != 7 {
		t.Fatalf("the alarms are %v, %v", list, err)
	}
	r.must(nil, alarm(pb.AlarmRequest_DEACTIVATE, 7))
	s.promote()
	r.wantWritable(etcd.Client, false)
	r.wantWritable(s.Client, true)
}

func TestTheLeaderDiesDuringAPromotion(t *testing.T) {
	for _, point := range []string{beforeFence, afterFence, afterDrain, beforeRelease} {
		t.Run(point, func(t *testing.T) {
			if point != afterFence {
				onlyInLongRuns(t)
			}
			r, h := newRig(t), new(hooks)
			etcd, s := r.etcd(processes.Options{}), r.hawser(3, h)
			w := r.keepWriting(etcd.Client)
			s.follow(etcd.settings())
			if point == beforeRelease {
				h.at(afterFence, fail)
			}
			leader, reached := s.leader(), h.freeze(point)
			attempt := s.beginPromotion()
			deadline.Receive(t, reached)
			if point != beforeRelease { // Requests are held, so nothing may take time that grows with the store.
				h.always(beforeCount, fail)
			}
			leader.Kill()

			p := s.outcome(attempt)
			w.stop()
			promoted := p.Step == adminpb.FollowPromotion_STEP_DONE
			if promoted != (point != beforeRelease) {
				t.Errorf("the promotion is %v", p)
			}
			r.awaitCopy(etcd.Client, s.Client)
			r.wantWritable(etcd.Client, !promoted)
			r.wantWritable(s.Client, promoted)
		})
	}
}

func TestTheWayBack(t *testing.T) {
	r, h := newRig(t), new(hooks)
	a, b := r.hawser(1, nil), r.hawser(1, h)
	r.write(a.Client, 1, 30)
	b.follow(a.settings())
	r.wantError(r.hawser(1, nil).start(b.settings()), codes.FailedPrecondition, "itself a follower")
	h.at(afterDrain, fail)
	b.wantFailure(a.Client, errInjected.Error())

	for range 3 {
		w := r.keepWriting(a.Client)
		w.awaitFollowed(b)
		p := b.promote()
		a.awaitPhase(phaseFenced)
		r.wantWritable(a.Client, false)
		if w.stop(); p.Revision < w.acknowledged.Load() {
			t.Fatalf("revision %d was acknowledged, and the promotion is %v", w.acknowledged.Load(), p)
		}
		r.write(b.Client, 2, 10)
		a.follow(b.settings())
		r.awaitCopy(b.Client, a.Client)
		a, b = b, a
	}
}

func TestForcedPromotion(t *testing.T) {
	for name, lose := range map[string]func(*site){
		"nothing lost": nil,
		"a put lost":   func(a *site) { a.must(a.Put(a.ctx, "lost", "")) },
		"a delete lost": func(a *site) {
			a.must(a.Delete(a.ctx, "", clientv3.WithPrefix()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			a, b := r.hawser(1, nil), r.hawser(1, nil)
			b.follow(a.settings())
			r.write(a.Client, 1, 30)
			r.awaitCopy(a.Client, b.Client)
			_, err := b.admin.Promote(r.ctx, &adminpb.PromoteRequest{Force: true})
			r.wantError(err, codes.FailedPrecondition, "still answers")
			copied := b.awaitPhase(phaseFollowing).Revision

			a.cluster.Nodes[0].Kill()
			st, err := b.admin.Promote(r.ctx, &adminpb.PromoteRequest{Force: true})
			r.must(st, err)
			p := st.Promotion
			if st.Phase != phaseNone || !p.Forced || p.Revision != copied || p.BumpedTo <= bump.Least || p.CompleteUnixMs == 0 {
				t.Errorf("after revision %d the status is %v", copied, st)
			}
			if resp := <-b.Watch(r.ctx, "a", clientv3.WithRev(copied+2)); !errors.Is(resp.Err(), rpctypes.ErrCompacted) {
				t.Errorf("a watcher that had seen more than the copy got %v", resp)
			}
			r.write(b.Client, 2, 30)

			// The old primary returns on another port, and has skipped revisions.
			a.cluster.Nodes[0].Restart()
			a.use(a.cluster.Nodes[0].Client())
			if lose != nil {
				lose(a)
			}
			r.wantError(a.start(b.settings()), codes.FailedPrecondition, "hawser follow fence")
			r.must(a.admin.Fence(r.ctx, &adminpb.FenceRequest{}))
			r.wantWritable(a.Client, false)
			if lose != nil {
				r.wantError(a.start(b.settings()), codes.FailedPrecondition, "salvage")
				a.awaitPhase(phaseFenced)
				return
			}
			r.must(nil, a.start(b.settings()))
			r.awaitCopy(b.Client, a.Client)
			a.promote()
		})
	}
}

func TestAPromotionComparesEveryKey(t *testing.T) {
	r, h := newRig(t), &hooks{misread: "k/77"}
	etcd, s := r.etcd(processes.Options{}), r.hawser(1, h)
	var puts []clientv3.Op
	for i := range 100 {
		puts = append(puts, clientv3.OpPut(fmt.Sprint("k/", i), "value"))
	}
	r.must(etcd.Txn(r.ctx).Then(puts...).Commit())
	s.follow(etcd.settings())
	const difference = `"k/77" has another value`
	s.wantFailure(nil, difference)
	r.wantWritable(etcd.Client, true)
	if st := s.awaitPhase(phaseHalted); !strings.Contains(st.Error, difference) {
		t.Errorf("the status is %v", st)
	}
	r.wantError(s.force(), codes.FailedPrecondition, difference)
	_, err := s.admin.Promote(r.ctx, &adminpb.PromoteRequest{})
	r.wantError(err, codes.FailedPrecondition, difference)

	// A sample would miss the difference, so the follower resumes with a load, which compares every key.
	r.must(etcd.Delete(r.ctx, "k/77"))
	h.always(beforeSnapshot, fail)
	r.must(nil, s.start(etcd.settings()))
	r.wantError(s.force(), codes.FailedPrecondition, "no load has checked")
	loads := h.always(beforeSnapshot, pass)
	s.follow(etcd.settings())
	deadline.Receive(t, loads)
	if p := s.promote(); p.ComparedKeys != 100 {
		t.Errorf("compared %d of 99 keys and the probe", p.ComparedKeys)
	}
}

func TestAFollowerThatIsLeftBehindSaysSo(t *testing.T) {
	r := newRig(t)
	etcd, chosen, left := r.etcd(processes.Options{}), r.hawser(1, nil), r.hawser(1, nil)
	chosen.follow(etcd.settings())
	left.follow(etcd.settings())
	chosen.promote()
	left.awaitStatus("the other's fence", func(st *adminpb.FollowStatus) bool {
		return strings.Contains(st.Error, "taken its place") && st.LagMs > 1500
	})
	st, err := left.admin.Promote(r.ctx, despiteClients)
	r.must(st, err)
	if p := left.outcome(st.Promotion.Attempt); !strings.Contains(p.Error, "taken its place") {
		t.Errorf("the second promotion is %v", p)
	}
	r.wantWritable(left.Client, false)
	r.wantWritable(etcd.Client, false)
}
