package tenantmove

import (
	"errors"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// The guard looks at a source once per guardPoll, and less often while that fails.
const guardPoll, slowestGuardPoll = time.Second, 4 * time.Second

// guard ends forwarding to a source that has got tenants, or has lost revisions during a halt (R19). It is no part of a
// session, because requests are also forwarded during a load and after a halt. It ends with its follower.
func (f *tenantFollower) guard(t *background.Task) {
	for pause := guardPoll; t.Sleep(pause) && !f.ended.Load(); {
		duty := guardDutyOf(f.Cluster.State())
		if duty.source == nil || !f.Leads() {
			pause = guardPoll
			continue
		}
		if err := f.observe(t, duty); errors.Is(err, ErrShared) || errors.Is(err, errRevisionFell) {
			f.endForwarding(t, duty, err)
		}
		pause = expbackoff.NextPause(pause, guardPoll, slowestGuardPoll)
	}
}

var errRevisionFell = errors.New("the source's revision has fallen, so the source was restored or replaced")

// guardDuty is what the guard looks for. The zero value is nothing.
type guardDuty struct {
	source *adminpb.FollowSource
	// tenants is set while requests are forwarded to a whole Hawser, and revision while the move is halted.
	tenants, revision bool
}

func guardDutyOf(state *placementpb.FollowState) guardDuty {
	record := follow.RecordOf(state)
	if !state.ReadOnly() || record.Shared || record.Diverged {
		return guardDuty{}
	}
	duty := guardDuty{
		tenants:  state.Forward && record.SourceIsHawser && record.Source.GetHostClusterId() == 0,
		revision: state.Mode == modeStopped,
	}
	if duty.tenants || duty.revision {
		duty.source = record.Source
	}
	return duty
}

func (g guardDuty) appliesTo(state *placementpb.FollowState) bool {
	now := guardDutyOf(state)
	return now.tenants == g.tenants && now.revision == g.revision && proto.Equal(now.source, g.source)
}

// observe returns ErrShared or errRevisionFell when it finds that, and nil once the duty is no longer this node's.
func (f *tenantFollower) observe(t *background.Task, duty guardDuty) error {
	source, err := f.Dial(duty.source)
	if err != nil {
		return err
	}
	defer source.Close()
	id, err := expbackoff.Outlast(source.Identify, t)
	if err != nil {
		return err
	}
	if id.ClusterID != follow.RecordOf(f.Cluster.State()).SourceClusterId {
		return nil // The connections for forwarding reject another cluster.
	}
	var checked uint64
	for !f.ended.Load() && f.Leads() && duty.appliesTo(f.Cluster.State()) {
		if duty.tenants {
			checked, err = f.checkTenants(t, source, id, checked)
		}
		if err == nil && duty.revision {
			err = f.recordRevision(t, source, duty)
		}
		if err != nil || !t.Sleep(guardPoll) {
			return err
		}
	}
	return nil
}

// checkTenants looks for tenants unless the source's auth revision is the checked one, and returns that revision.
func (f *tenantFollower) checkTenants(t *background.Task, source follow.Source, id standby.SourceIdentity, checked uint64) (uint64, error) {
	users, err := source.Auth(t)
	if err != nil || users.Revision == checked {
		return checked, err
	}
	return users.Revision, checkUnshared(t, &f.Config, source, id)
}

// recordRevision keeps the source's last known revision current, which a forced promotion must pass.
func (f *tenantFollower) recordRevision(t *background.Task, source follow.Source, duty guardDuty) error {
	state := f.Cluster.State()
	known := max(follow.RecordOf(state).Report.SourceRevision, state.GetCopied())
	revision, err := source.Revision(t)
	switch {
	case err != nil || revision == known:
		return err
	case revision < known:
		return errRevisionFell
	}
	_, err = follow.Update(t, f.Cluster, func(d *follow.Draft) error {
		if !duty.appliesTo(d.State) || revision <= d.Record.Report.SourceRevision {
			return follow.ErrUnchanged
		}
		d.Record.Report.SourceRevision = revision
		return nil
	})
	return err
}

// endForwarding halts the move, and deposes any session. After a failure, the guard finds the cause again.
func (f *tenantFollower) endForwarding(t *background.Task, duty guardDuty, cause error) {
	_, err := follow.Update(t, f.Cluster, func(d *follow.Draft) error {
		if !duty.appliesTo(d.State) {
			return errNoMove
		}
		d.FailPromotion(cause.Error(), f.Date(t.Now()))
		d.Halt()
		f.move.explainHalt(d, cause)
		return nil
	})
	if err == nil {
		f.Logger.Error("stopped following and forwarding", zap.Error(cause))
	}
}
