package follow

import (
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
	rules Rules
}

// NewAdmin returns the Admin of the whole cluster. It starts nothing.
func NewAdmin(cfg Config) *Admin { return NewAdminWithRules(cfg, clusterRules{&cfg}) }

// NewAdminWithRules returns the Admin of another target, whose follow state is cfg.Cluster.
func NewAdminWithRules(cfg Config, rules Rules) *Admin { return &Admin{cfg: cfg, rules: rules} }

// Status is linearizable.
func (a *Admin) Status(t *background.Task) (*adminpb.FollowStatus, error) {
	return a.update(t, func(*Draft) error { return ErrUnchanged })
}

func (a *Admin) update(t *background.Task, edit func(*Draft) error) (*adminpb.FollowStatus, error) {
	after, err := Update(t, a.cfg.Cluster, edit)
	return a.statusAfter(t, after, err)
}

// statusAfter returns the status for the state that a command has left, or else the command's error.
func (a *Admin) statusAfter(t *background.Task, after *placementpb.FollowResult, err error) (*adminpb.FollowStatus, error) {
	if err != nil {
		return nil, err
	}
	return a.rules.Status(after.State, after.Revision, a.cfg.date(t)), nil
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
	after, err := a.rules.Promote(t, r, func(d *Draft) error {
		last := d.Record.Promotion
		switch mode := d.State.Mode; {
		case UnderWay(last), mode == modeNone && last.GetStep() == stepDone:
			return ErrUnchanged
		case mode == modeNone:
			return errNotFollower
		case d.Record.Halted != "":
			return errkind.Refuse("following has halted: %s", d.Record.Halted)
		case !Active(mode):
			return errkind.Refuse("this cluster is not following its source; run `hawser follow start`, or promote it with --force")
		case mode == modeLoading || d.Record.Report.Load != nil && load.Stage(d.Record.Report.Load.Stage) != stageBacklog:
			return errkind.Refuse("this cluster is still loading; see `hawser follow status`")
		}
		if !checked {
			if err := checkRisks(d.State); err != nil {
				return err
			}
			checked = true
		}
		d.Record.Promotion = &adminpb.FollowPromotion{
			Attempt: last.GetAttempt() + 1, Step: stepComparing, SourceClusterId: d.Record.SourceClusterId,
			FenceRemains: last.GetFenceRemains(), FenceToken: last.GetFenceToken(),
		}
		return nil
	})
	return a.statusAfter(t, after, err)
}

// AuthOutdated has the follower task fetch the users, after the source has shown that they have changed
// since an auth revision.
func (a *Admin) AuthOutdated(t *background.Task, revision uint64) error {
	edit := func(d *Draft) error {
		if !Active(d.State.GetMode()) || d.Record.AuthOutdated || d.Record.AuthRevision > revision {
			return ErrUnchanged
		}
		d.Record.AuthOutdated = true
		return nil
	}
	// Every rejected call comes here, so the local state decides first.
	if state := a.cfg.Cluster.State(); edit(&Draft{State: state, Record: RecordOf(state)}) != nil {
		return nil
	}
	_, err := a.update(t, edit)
	return err
}

// Stop ends following. A cluster keeps a read-only copy. discard is the consent that a target needs if it deletes its
// copy, which may be the only one.
func (a *Admin) Stop(t *background.Task, discard bool) (*adminpb.FollowStatus, error) {
	after, err := a.rules.Stop(t, discard)
	return a.statusAfter(t, after, err)
}

// Fence makes this cluster read-only, or releases a follower's fence. It is only for the Admin of the whole cluster.
func (a *Admin) Fence(t *background.Task, r *adminpb.FenceRequest) (*adminpb.FollowStatus, error) {
	if r.Release && r.Token == 0 {
		return nil, errkind.Invalid("an operator's fence ends only by `hawser follow start` or `hawser follow promote --force`")
	}
	return a.update(t, func(d *Draft) error {
		fenced := d.State.Mode == modeFenced
		switch same := fenced && d.State.FenceToken == r.Token; {
		case r.Release && same:
			d.State.Mode, d.State.FenceToken = modeNone, 0
		case r.Release, same:
			return ErrUnchanged
		case fenced && r.Token != 0:
			return errkind.Refuse("this cluster is already fenced, by an operator or another follower")
		case !fenced && d.State.Mode != modeNone:
			return errkind.Refuse("this cluster is a follower, and accepts no writes")
		default:
			d.State.Mode, d.State.FenceToken = modeFenced, r.Token
		}
		return nil
	})
}
