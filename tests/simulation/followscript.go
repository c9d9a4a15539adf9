package simulation

import (
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// followSteps is how long a cluster follows before its first promotion.
	followSteps = 4000
	// fenceSteps pass before and during a fence of the promoted cluster.
	fenceSteps = 600
	// After faultyAttempts, promotions run without faults, and a few more must suffice.
	faultyAttempts, maxAttempts = 4, 8
	// forcedBump exceeds what the source can have written, and keeps the history small.
	forcedBump = 5000
)

// followAndPromote is the script of an operator who starts to follow, may stop and resume, may see the source restored, and
// promotes the cluster. In a fifth of the seeds the source is lost, before the promotion or within it.
// With users, half of the seeds lose it when these are ahead of the keys.
// The promoted cluster may then be fenced and released, as by a follower of its own.
func followAndPromote(w *world) error {
	f := w.following
	script := []func() error{f.start, f.loaded, f.pass}
	if w.opt.Seed%3 == 1 {
		script = append(script, f.stop, f.start)
	}
	if f.source.mayBeRestored() {
		script = append(script, f.outlastRestore)
	}
	f.doomed = w.opt.Seed%5 == 0 && w.opt.Plant == NoPlant
	if w.opt.Auth && w.opt.Seed%2 == 1 && w.opt.Plant == NoPlant {
		script = append(script, f.pass, f.loaded, f.outrunKeys, f.loaded, f.force)
	} else if f.doomed && w.opt.Seed%3 == 1 {
		script = append(script, f.pass, f.loaded, f.force)
	} else {
		script = append(script, f.pass, f.promote)
	}
	if w.opt.Seed%4 < 2 {
		script = append(script, f.fenceAndRelease)
	}
	for _, step := range script {
		if err := step(); err != nil {
			return f.explain(err)
		}
	}
	return nil
}

// pass lets the cluster follow for a while. The clients may have used up their splits during the load.
func (f *following) pass() error {
	f.w.opt.Splits = f.w.stats.Splits + 4
	return f.run(followSteps/2, nil)
}

// run takes some steps with the faults of the seed, or fewer if done holds. done may be nil.
func (f *following) run(steps int, done func() bool) error {
	for ; steps > 0 && f.w.fail == nil && (done == nil || !done()); steps-- {
		if err := f.w.step(); err != nil {
			return err
		}
	}
	return f.w.fail
}

// followRequest is an operator's call.
type followRequest func(*background.Task, *follow.Admin) (*adminpb.FollowStatus, error)

// command repeats a request through any server until it succeeds.
func (f *following) command(what string, request followRequest) (status *adminpb.FollowStatus, _ error) {
	w := f.w
	var last error
	asked := false
	err := f.await(what, func() bool {
		if asked || status != nil {
			return status != nil
		}
		n := w.pickServer()
		if n == nil || !n.up() {
			return false
		}
		asked = true
		admin := n.front().FollowAdmin
		n.tasks.group.Go(func(t *background.Task) {
			if status, last = request(t, admin); last != nil {
				status = nil
				w.time.after(w.upTo(operatorPause), func() { asked = false })
			}
		})
		return false
	})
	if err != nil {
		return nil, errors.Join(err, last)
	}
	return status, nil
}

func (f *following) status() *adminpb.FollowStatus {
	return follow.StatusOf(f.state, f.revision, startTime.Add(f.w.time.now))
}

// await is a stage that ends by the follower's own work. Its faults last longer than those of others.
func (f *following) await(what string, done func() bool) error {
	if err := f.run(stageSteps, done); err != nil {
		return err
	}
	if err := f.w.stage(what, done); err != nil {
		return fmt.Errorf("%w\nthe source is at revision %d, compacted at %d, with the fences %v; the follower's status is %v",
			err, f.source.revision, f.source.compacted, f.source.fences, f.status())
	}
	return nil
}

func (f *following) start() error {
	_, err := f.command("start to follow", f.startFollowing)
	return err
}

// startFollowing accepts that the world's clients read a tenant's keys without a login. It accepts no loss.
func (f *following) startFollowing(t *background.Task, a *follow.Admin) (*adminpb.FollowStatus, error) {
	return a.Start(t, &adminpb.StartFollowingRequest{Source: &adminpb.FollowSource{Endpoints: []string{"source"}}, AllowAnonymous: f.source.tenant})
}

// noRisks stands for the survey before a promotion. The source has no clients that a fence would leave behind.
func noRisks(*placementpb.FollowState) error { return nil }

func (f *following) outlastRestore() error {
	f.w.stats.Following[restoredSource]++
	return f.source.restoreAndReturn(restoredFollower{
		await: f.await, command: f.command, start: f.startFollowing,
		state: func() (*placementpb.FollowState, int64) { return f.state, f.revision },
	})
}

func (f *following) loaded() error {
	return f.await("a complete copy", func() bool { return len(f.source.streams) > 0 && !f.loading() })
}

// caughtUp reports whether an attempt at a promotion has a chance.
func (f *following) caughtUp() bool {
	s := f.source
	return f.promotion != nil || len(s.streams) > 0 && !s.unreachable() && f.revision >= max(s.compacted, s.revision-50)
}

func (f *following) stop() error {
	if _, err := f.command("stop", func(t *background.Task, a *follow.Admin) (*adminpb.FollowStatus, error) { return a.Stop(t, false) }); err != nil {
		return err
	}
	f.w.stats.Following[stoppedFollowing]++
	end := f.w.time.now + f.w.upTo(maxOutage/2)
	return f.w.stage("a pause", func() bool { return f.w.time.now >= end })
}

// promote makes attempts until one succeeds. After a failure it may try again at once, beside the
// release and the late messages of that attempt.
func (f *following) promote() error {
	w := f.w
	faults := w.opt.Faults
	defer func() { w.opt.Faults = faults }()
	f.source.patient = w.rng.IntN(4) > 0
	for attempts := 1; ; attempts++ {
		// Under faults, few attempts get as far as the fence. So most have none until they hold requests.
		faulty := faults && attempts <= faultyAttempts
		if w.opt.Faults = faulty && w.rng.IntN(2) == 0; !w.opt.Faults {
			w.healed()
		}
		if err := f.await("catching up", f.caughtUp); err != nil {
			return err
		}
		begun, err := f.command("begin a promotion", func(t *background.Task, a *follow.Admin) (*adminpb.FollowStatus, error) {
			return a.Promote(t, &adminpb.PromoteRequest{}, noRisks)
		})
		if err != nil {
			return err
		}
		var p *adminpb.FollowPromotion
		var seen *placementpb.FollowState
		ended := func() bool {
			if f.state != seen {
				seen, p = f.state, follow.RecordOf(f.state).Promotion
			}
			return f.promotion != nil || f.source.gone || p.GetAttempt() >= begun.Promotion.Attempt && p.Step == adminpb.FollowPromotion_STEP_FAILED
		}
		if err := f.await("the hold", func() bool { return ended() || p.GetStep() == adminpb.FollowPromotion_STEP_SWITCHING }); err != nil {
			return err
		}
		w.opt.Faults = faulty
		if err := f.await("the end of a promotion", ended); err != nil || f.promotion != nil {
			return err
		}
		if f.source.gone {
			return f.force()
		}
		if w.stats.Following[failedPromotion]++; attempts == maxAttempts {
			return fmt.Errorf("promotions fail without faults: %s", p.Error)
		}
		if w.rng.IntN(2) == 0 {
			continue
		}
		// A repeated request may have begun another attempt.
		if err := f.await("the release of the source", func() bool { return !f.source.fenced() || f.promotion != nil }); err != nil {
			return err
		}
	}
}

// force loses the source. The copy must be complete. The operator consents to exposed keys only when asked.
func (f *following) force() error {
	f.source.gone = true
	stopped := false
	if _, err := f.command("promote by force", func(t *background.Task, a *follow.Admin) (*adminpb.FollowStatus, error) {
		status, err := a.Promote(t, &adminpb.PromoteRequest{Force: true, BumpRevision: forcedBump, AllowExposedKeys: f.refusal != ""}, noRisks)
		if !risk.Needs(err, risk.AllowExposedKeys) {
			return status, err
		}
		if !stopped { // Only the refusal of a stopped copy is sure to name all users.
			_, stopErr := a.Stop(t, false)
			stopped = stopErr == nil
			return nil, err
		}
		f.refusal = err.Error()
		f.w.stats.Disasters.ExposingPromotions++
		return nil, err
	}); err != nil {
		return err
	}
	return f.await("the forced promotion", func() bool { return f.promotion != nil })
}

// fenceAndRelease fences the cluster while its clients write. The revision must then be final.
func (f *following) fenceAndRelease() error {
	fence := func(release bool) (*adminpb.FollowStatus, error) {
		return f.command("a fence", func(t *background.Task, a *follow.Admin) (*adminpb.FollowStatus, error) {
			return a.Fence(t, &adminpb.FenceRequest{Token: foreignFence, Release: release})
		})
	}
	if err := f.run(fenceSteps, nil); err != nil {
		return err
	}
	fenced, err := fence(false)
	if err != nil {
		return err
	}
	if err := f.run(fenceSteps, nil); err != nil {
		return err
	}
	later, err := f.command("the status", func(t *background.Task, a *follow.Admin) (*adminpb.FollowStatus, error) { return a.Status(t) })
	if err != nil {
		return err
	}
	if later.Revision != fenced.Revision || f.lastWrite > fenced.Revision {
		return fmt.Errorf("two writers: fenced at revision %d, the cluster has reached %d and acknowledged %d", fenced.Revision, later.Revision, f.lastWrite)
	}
	f.w.stats.Following[ownFence]++
	_, err = fence(true)
	return err
}
