package simulation

import (
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file has the operator of a live move into the guest (R19).

// moveLive follows the source and promotes the tenant. It may abandon a first move, and see the source restored.
func (a *arrival) moveLive() error {
	script := []func() error{a.follow, a.interfere, a.promote}
	if a.source.mayBeRestored() && !a.forwards() {
		script = []func() error{a.follow, a.interfere, a.outlastRestore, a.promote}
	}
	if a.w.rng.IntN(4) == 0 {
		script = append([]func() error{a.follow, a.abandon}, script...)
	}
	if a.forwards() {
		a.startMovedClients()
		script = append(script, a.awaitMovedClients)
	}
	for _, step := range script {
		if err := step(); err != nil {
			return fmt.Errorf("the source is at %d with the fences %v, and the move at {%v}: %w",
				a.source.revision, a.source.fences, follow.StatusOf(a.move, a.move.GetCopied(), startTime.Add(a.w.time.now)), err)
		}
	}
	return nil
}

func (a *arrival) observeMove(n *simNode) {
	old := a.move
	if a.move = n.core.Moves.State(a.tenant.Id); a.move.GetVersion() == old.GetVersion() {
		return
	}
	a.w.note("move state %d: %v", a.move.GetVersion(), a.move.GetMode())
	if halted := follow.RecordOf(a.move).Halted; halted != "" && a.source.restore == nil {
		a.w.failed(fmt.Errorf("the move has halted: %s", halted))
	}
	a.source.checkKept(a.move.GetCopied())
	a.w.sightings.count(resumedMove, old.GetCopied() > 0 && a.move.ReadOnly() && a.move.Writer != old.GetWriter())
}

// administer repeats a request about the move until it succeeds.
func (a *arrival) administer(what string, request func(session, *follow.Admin) (*adminpb.FollowStatus, error)) (status *adminpb.FollowStatus, err error) {
	err = a.command(what, func(s session) error {
		admin, err := s.front.Moves.Admin(s.t, guestName)
		if err == nil {
			status, err = request(s, admin)
		}
		return err
	})
	return status, err
}

func (a *arrival) follow() error {
	if _, err := a.administer("the start of a move", func(s session, admin *follow.Admin) (*adminpb.FollowStatus, error) {
		return a.startMove(s.t, admin)
	}); err != nil {
		return err
	}
	return a.pass(a.w.upTo(4 * time.Second))
}

func (a *arrival) startMove(t *background.Task, admin *follow.Admin) (*adminpb.FollowStatus, error) {
	return admin.Start(t, &adminpb.StartFollowingRequest{Source: &adminpb.FollowSource{Endpoints: []string{guestName}}, Forward: a.forwards()})
}

func (a *arrival) outlastRestore() error {
	return a.source.restoreAndReturn(restoredFollower{
		await: a.await, start: a.startMove,
		command: func(what string, request followRequest) (*adminpb.FollowStatus, error) {
			return a.administer(what, func(s session, admin *follow.Admin) (*adminpb.FollowStatus, error) { return request(s.t, admin) })
		},
		state: func() (*placementpb.FollowState, int64) { return a.move, a.move.GetCopied() },
	})
}

func (a *arrival) abandon() error {
	a.w.sightings.count(abandonedMove, true)
	_, err := a.administer("abandoning a move", func(s session, admin *follow.Admin) (*adminpb.FollowStatus, error) { return admin.Stop(s.t, false) })
	return err
}

// interfere asks for what only the move's writer may do.
func (a *arrival) interfere() error {
	return a.command("an import beside the move", func(s session) error {
		begin := &placementpb.TenantChange{
			Action: placementpb.TenantChange_ACTION_BEGIN_IMPORT, Tenant: &placementpb.Tenant{Name: guestName, Import: &placementpb.TenantImport{}}, NextAttempt: 1 << 40,
		}
		return s.mustReject("root", begin, "another import during a move (R19)")
	})
}

// promote makes attempts until one succeeds. Most have no faults until they hold requests, and the last none at all.
// The last and the slow ones also keep their sequencer, because each new one repeats the changes since the
// checkpoint, and the comparison.
func (a *arrival) promote() error {
	w, faults, noTransfers := a.w, a.w.opt.Faults, a.w.opt.NoTransfers
	defer func() { w.opt.Faults, w.opt.NoTransfers = faults, noTransfers }()
	for attempts := 1; ; attempts++ {
		w.opt.NoTransfers = noTransfers || attempts > faultyAttempts
		faulty := faults && attempts <= faultyAttempts
		if w.opt.Faults = faulty && w.rng.IntN(3) == 0; !w.opt.Faults {
			w.healed()
		}
		a.source.patient = true
		begun, err := a.administer("the start of a promotion", func(s session, admin *follow.Admin) (*adminpb.FollowStatus, error) {
			return admin.Promote(s.t, &adminpb.PromoteRequest{}, noRisks)
		})
		if err != nil {
			return err
		}
		var p *adminpb.FollowPromotion
		var seen *placementpb.FollowState
		slowAfter := w.time.now + stageTime/2
		ended := func() bool {
			if w.time.now > slowAfter {
				w.opt.NoTransfers = true
			}
			if a.move != seen {
				seen, p = a.move, follow.RecordOf(a.move).Promotion
			}
			return a.opened != nil || p.GetAttempt() >= begun.Promotion.Attempt && p.Step == adminpb.FollowPromotion_STEP_FAILED
		}
		if err := a.awaitHold(func() bool { return ended() || a.promoting() }); err != nil {
			return err
		}
		w.opt.Faults = faulty
		if err := a.await("the end of a promotion", ended); err != nil || a.opened != nil {
			w.sightings.count(promotedTenant, err == nil)
			return err
		}
		if w.sightings.count(failedTenantPromotion, true); attempts == maxAttempts {
			return fmt.Errorf("promotions fail without faults: %s", p.Error)
		}
		if err := a.await("the release of the source", func() bool {
			return a.opened != nil || !a.source.fenced() && !a.source.unreachable() && a.source.followed()
		}); err != nil {
			return err
		}
	}
}

// longestFollowerPause is how long a follower may wait between snapshots that it needs repeatedly.
const longestFollowerPause = 30 * time.Second

// awaitHold gives a promotion the time of one such pause, beyond that of a stage, to hold requests.
func (a *arrival) awaitHold(held func() bool) error {
	rested := a.w.time.now + longestFollowerPause
	if err := a.await("the follower's pause", func() bool { return held() || a.w.time.now >= rested }); err != nil {
		return err
	}
	return a.await("the hold", held)
}

func (a *arrival) promoting() bool {
	return a.move.GetMode() == placementpb.FollowMode_FOLLOW_MODE_PROMOTING
}

func (a *arrival) snapshotTaken() { a.w.sightings.count(reloadedTenant, a.move.GetCopied() > 0) }

// calling may bring a fault while a node calls the source during a promotion.
func (a *arrival) calling(n *simNode) {
	if w := a.w; n.proxy == nil && a.promoting() && w.opt.Faults && w.rng.IntN(promotionFaultOdds) == 0 {
		a.source.disturb(n, w.rng.IntN(5))
	}
}
