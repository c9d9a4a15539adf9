package follow

import (
	"errors"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/internal/doubling"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// The guard looks at a source once per guardPoll, and less often while that fails.
const guardPoll, slowestGuardPoll = time.Second, 4 * time.Second

// guard ends forwarding to a source that has got tenants (R19). It is no part of a session, because requests are
// also forwarded during a load and after a halt. It returns when ended says so.
func (f *tenantFollower) guard(t *background.Task, ended func() bool) {
	for pause := guardPoll; t.Sleep(pause) && !ended(); {
		settings := exposedSource(f.Cluster.State())
		if settings == nil || !f.Leads() {
			pause = guardPoll
			continue
		}
		if err := f.awaitTenants(t, settings); errors.Is(err, errShared) {
			f.haltShared(t, settings)
		}
		pause = doubling.Next(pause, guardPoll, slowestGuardPoll)
	}
}

// exposedSource returns the settings of a source to which requests are forwarded, if that is a whole Hawser.
func exposedSource(state *placementpb.FollowState) *adminpb.FollowSource {
	if !state.ReadOnly() || !state.Forward {
		return nil
	}
	record := RecordOf(state)
	if !record.SourceIsHawser || record.Source.GetHostClusterId() != 0 || record.Shared || record.Diverged {
		return nil
	}
	return record.Source
}

// awaitTenants returns errShared once the source has tenants, and nil if it is no longer this node's to guard.
func (f *tenantFollower) awaitTenants(t *background.Task, settings *adminpb.FollowSource) error {
	source, id, err := f.connect(t, settings)
	if err != nil {
		return err
	}
	defer source.Close()
	if id.ClusterID != RecordOf(f.Cluster.State()).SourceClusterId {
		return nil // The connections for forwarding reject another cluster.
	}
	var checked uint64
	for f.Leads() && proto.Equal(exposedSource(f.Cluster.State()), settings) {
		users, err := source.Auth(t)
		if err == nil && users.Revision != checked {
			err = checkUnshared(t, &f.Config, source, id)
		}
		if err != nil || !t.Sleep(guardPoll) {
			return err
		}
		checked = users.Revision
	}
	return nil
}

// haltShared deposes any session. After a failure, the guard finds the tenants again.
func (f *tenantFollower) haltShared(t *background.Task, settings *adminpb.FollowSource) {
	_, err := update(t, f.Cluster, func(d *draft) error {
		if !d.state.ReadOnly() || !proto.Equal(d.record.Source, settings) {
			return errNoMove
		}
		d.failPromotion(errShared.Error(), f.date(t))
		d.halt()
		f.tenant.explainHalt(d, errShared)
		return nil
	})
	if err == nil {
		f.Logger.Error("stopped following and forwarding", zap.Error(errShared))
	}
}
