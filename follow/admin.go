package follow

import (
	"time"

	"github.com/hawser-kv/hawser/follow/errkind"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// maxBump bounds what a request may add to the revision.
const maxBump = 1 << 50

// Admin carries out operators' requests on any member or proxy. Each can be repeated. It does not
// check the caller.
type Admin struct {
	cfg   Config
	rules rules
}

// rules has the commands in which a cluster and a tenant differ.
type rules interface {
	// start checks a request and drafts its change. verdict is the result of that edit: nil commits it.
	start(t *background.Task, r *adminpb.StartFollowingRequest, verdict error) (*adminpb.FollowStatus, error)
	// promote takes a valid request, and the edit that begins an attempt.
	promote(t *background.Task, r *adminpb.PromoteRequest, begin func(*draft) error) (*adminpb.FollowStatus, error)
	stop(t *background.Task, discard bool) (*adminpb.FollowStatus, error)
	status(state *placementpb.FollowState, revision int64, now time.Time) *adminpb.FollowStatus
}

// NewAdmin returns the Admin of the whole cluster. It starts nothing.
func NewAdmin(cfg Config) *Admin {
	a := &Admin{cfg: cfg}
	a.rules = clusterRules{a}
	return a
}

// Status is linearizable.
func (a *Admin) Status(t *background.Task) (*adminpb.FollowStatus, error) {
	return a.update(t, func(*draft) error { return errUnchanged })
}

func (a *Admin) update(t *background.Task, edit func(*draft) error) (*adminpb.FollowStatus, error) {
	after, err := update(t, a.cfg.Cluster, edit)
	if err != nil {
		return nil, err
	}
	return a.rules.status(after.State, after.Revision, a.cfg.date(t)), nil
}

var (
	errNotFollower = errkind.Refuse("this cluster is not a follower")
	errPromoting   = errkind.Refuse("a promotion is under way; see `hawser follow status`")
)

// Promote begins a promotion, which the follower task carries out, or completes a forced one. checkRisks may refuse an
// attempt that is about to begin. It gets that attempt's state, and is called at most once.
func (a *Admin) Promote(t *background.Task, r *adminpb.PromoteRequest, checkRisks func(*placementpb.FollowState) error) (*adminpb.FollowStatus, error) {
	switch {
	case r.BumpRevision < 0 || r.BumpRevision > maxBump:
		return nil, errkind.Invalid("the revision bump must be between 1 and %d", int64(maxBump))
	case r.BumpRevision != 0 && !r.Force:
		return nil, errkind.Invalid("only a forced promotion bumps the revision")
	}
	checked := false // A check outlasts a report, so the edit is often repeated.
	return a.rules.promote(t, r, func(d *draft) error {
		last := d.record.Promotion
		switch mode := d.state.Mode; {
		case underWay(last), mode == modeNone && last.GetStep() == stepDone:
			return errUnchanged
		case mode == modeNone:
			return errNotFollower
		case d.record.Halted != "":
			return errkind.Refuse("following has halted: %s", d.record.Halted)
		case !active(mode):
			return errkind.Refuse("this cluster is not following its source; run `hawser follow start`, or promote it with --force")
		case mode == modeLoading || d.record.Report.Load != nil && load.Stage(d.record.Report.Load.Stage) != stageBacklog:
			return errkind.Refuse("this cluster is still loading; see `hawser follow status`")
		}
		if !checked {
			if err := checkRisks(d.state); err != nil {
				return err
			}
			checked = true
		}
		d.record.Promotion = &adminpb.FollowPromotion{
			Attempt: last.GetAttempt() + 1, Step: stepComparing, SourceClusterId: d.record.SourceClusterId,
			FenceRemains: last.GetFenceRemains(), FenceToken: last.GetFenceToken(),
		}
		return nil
	})
}

// AuthOutdated has the follower task fetch the users, after the source has shown that they have changed
// since an auth revision.
func (a *Admin) AuthOutdated(t *background.Task, revision uint64) error {
	edit := func(d *draft) error {
		if !active(d.state.GetMode()) || d.record.AuthOutdated || d.record.AuthRevision > revision {
			return errUnchanged
		}
		d.record.AuthOutdated = true
		return nil
	}
	// Every rejected call comes here, so the local state decides first.
	if state := a.cfg.Cluster.State(); edit(&draft{state: state, record: RecordOf(state)}) != nil {
		return nil
	}
	_, err := a.update(t, edit)
	return err
}

// Stop ends following, and leaves a read-only copy or a closed tenant. discard gives up a tenant's copy, although it
// may be the only one.
func (a *Admin) Stop(t *background.Task, discard bool) (*adminpb.FollowStatus, error) {
	return a.rules.stop(t, discard)
}

// releaseBeforeStop is the last chance to release a fence, also a late one, because a stop erases the credentials.
func (a *Admin) releaseBeforeStop(t *background.Task, state *placementpb.FollowState) {
	record, mode := RecordOf(state), state.GetMode()
	if failedAttempts(record) > 0 && (active(mode) || record.Halted != "" || mode == modeStopped && record.Promotion.FenceRemains) {
		_ = a.cfg.releaseFailed(t, record) // The status shows a fence that is known to remain.
	}
}

// Fence makes this cluster read-only, or releases a follower's fence. It is not for a tenant's Admin.
func (a *Admin) Fence(t *background.Task, r *adminpb.FenceRequest) (*adminpb.FollowStatus, error) {
	if r.Release && r.Token == 0 {
		return nil, errkind.Invalid("an operator's fence ends only by `hawser follow start` or `hawser follow promote --force`")
	}
	return a.update(t, func(d *draft) error {
		fenced := d.state.Mode == modeFenced
		switch same := fenced && d.state.FenceToken == r.Token; {
		case r.Release && same:
			d.state.Mode, d.state.FenceToken = modeNone, 0
		case r.Release, same:
			return errUnchanged
		case fenced && r.Token != 0:
			return errkind.Refuse("this cluster is already fenced, by an operator or another follower")
		case !fenced && d.state.Mode != modeNone:
			return errkind.Refuse("this cluster is a follower, and accepts no writes")
		default:
			d.state.Mode, d.state.FenceToken = modeFenced, r.Token
		}
		return nil
	})
}
