package follow

import (
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/departure"
	"github.com/hawser-kv/hawser/internal/mirror"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// target is a tenant that follows a source. This file has the rules in which it differs from a cluster (R19).
type target struct {
	*mirror.Node
	id    uint64
	moves *Tenants
}

// advice ends the reason for a halt.
func (g *target) advice() string {
	if g.tenant().GetImport() == nil {
		return "; a standby has opened the tenant meanwhile: run `hawser tenant abandon`, which then deletes no key"
	}
	return "; the source remains the only writer: repeat `hawser tenant follow`, or run `hawser tenant abandon`"
}

var (
	errNoMove          = refuse("the tenant follows no source; see `hawser tenant status`")
	errTenantPromoting = refuse("a promotion is under way; see `hawser tenant status`")
)

func (g *target) tenant() *placementpb.Tenant { return g.Users().Tenants().ByID(g.id) }

func isUnfit(err error) bool { return errors.As(err, new(mirror.UnfitError)) }

// checkSource refuses a start that is sure to fail. Only the snapshot tells the source's bytes.
func (g *target) checkSource(t *background.Task, source Source) error {
	tenant := g.tenant()
	if tenant == nil {
		return refuse("the tenant has been removed")
	}
	all, err := source.Range(t, &pb.RangeRequest{Key: firstKey, RangeEnd: firstKey, CountOnly: true})
	if err != nil {
		return refuse("count the source's keys: %v", err)
	}
	leases, err := source.Leases(t)
	if err != nil {
		return refuse("list the source's leases: %v", err)
	}
	if err = g.CheckEmpty(t, tenant); err == nil {
		err = g.CheckRoom(tenant, mirror.Size{Revision: all.Header.GetRevision(), Keys: all.Count, Leases: int64(len(leases))})
	}
	if isUnfit(err) {
		return refuse("%v", err)
	}
	return err
}

// checkUnfenced refuses to begin forwarding to a fenced source, because etcd would answer reads with outdated keys.
func checkUnfenced(t *background.Task, source Source) error {
	switch tokens, err := source.Fences(t); {
	case err != nil:
		return refuse("list the source's fences: %v", err)
	case len(tokens) > 0:
		return refuse("the source has a fence or a CORRUPT alarm (%d), so its clients may have moved elsewhere; "+
			"lift that only if no promotion has succeeded, or import a snapshot with `hawser tenant import`", tokens[0])
	}
	return nil
}

// admitTenant is admit for a tenant whose source is at a revision. Clients may know the revisions of an open
// move's source, so that can be neither another cluster nor a restored one.
func (a *Admin) admitTenant(t *background.Task, d *draft, id Identity, revision, copied int64) error {
	const advice = "run `hawser tenant abandon` first"
	switch {
	case id.Host == a.cfg.ClusterID: // Its revision would rise with the cluster's.
		return refuse("the source is a tenant of this cluster; copy it with `hawser tenant import`")
	case underWay(d.record.Promotion):
		return errTenantPromoting
	case d.state.Mode == modeNone:
		d.record = &adminpb.FollowRecord{FenceBase: a.newFenceBase(t, d, a.cfg.into.id), Report: new(adminpb.FollowReport)}
		d.state.Copied, d.state.CopiedAt, d.revision = 0, 0, emptyRevision
	case d.record.SourceClusterId != id.ClusterID:
		return refuse("the tenant follows cluster %x, and the source is cluster %x, so it was restored or replaced; %s", d.record.SourceClusterId, id.ClusterID, advice)
	case revision < copied:
		return refuse("%v; %s", restored(revision, copied), advice)
	}
	return nil
}

// mayPromote refuses what Promote does, in a tenant's words.
func (g *target) mayPromote(d *draft) error {
	switch mode := d.state.Mode; {
	case mode == modeNone && (d.record.Promotion.GetStep() != stepDone || g.tenant().GetImport() != nil):
		return errNoMove
	case mode == modeLoading:
		return refuse("the tenant is still loading; see `hawser tenant status`")
	}
	return nil
}

// abandon ends a move, and leaves the import open. The state still says whether clients may have come here.
func (g *target) abandon(t *background.Task, d *draft, date time.Time) error {
	switch mode := d.state.Mode; {
	case mode == modePromoting:
		return errTenantPromoting
	case mode == modeNone && (d.state.Version == 0 || d.record.Promotion.GetStep() == stepDone):
		return errNoMove
	case mode == modeNone:
		return errUnchanged
	}
	forwarded := d.state.Forward
	d.failPromotion("the move was abandoned", date)
	d.leave(modeNone)
	d.state.Forward, d.record.Halted = forwarded, ""
	return nil
}

// describe completes the status of a tenant without an open move. It is stopped while the tenant is closed: after an
// abandoned move, a restore from the middle of one, or during an import.
func (g *target) describe(s *adminpb.FollowStatus, state *placementpb.FollowState) {
	if state.ReadOnly() {
		return
	}
	tenant, promoted := g.tenant(), s.Promotion.GetStep() == stepDone
	if promoted {
		s.Revision, s.Promotion.BumpedTo = s.Promotion.Revision, state.BumpedTo
	}
	switch {
	case departure.Fenced(tenant):
		s.Phase, s.FenceToken = adminpb.FollowPhase_FOLLOW_PHASE_FENCED, tenant.Departure.Token
	case tenant.GetImport() == nil:
	case promoted || state.GetVersion() == 0:
		s.Phase = adminpb.FollowPhase_FOLLOW_PHASE_STOPPED
		s.Error = "an import has closed the tenant; unless it still runs, repeat it or the move, or run `hawser tenant import --abandon`"
	default:
		record := RecordOf(state)
		s.Phase, s.Forward, s.Endpoints = adminpb.FollowPhase_FOLLOW_PHASE_STOPPED, state.Forward, record.Source.GetEndpoints()
		s.SourceClusterId, s.SourceIsHawser, s.SourceVersion = record.SourceClusterId, record.SourceIsHawser, record.SourceVersion
	}
}

// copyIntoTenant makes a new session write and read the tenant instead of the cluster.
func (s *session) copyIntoTenant() {
	s.tenant = s.into.NewCopy(s.Cluster, s.first.State, func(err error) { s.end(fmt.Errorf("copy into the tenant: %w", err)) })
	cfg := *s.Config
	cfg.Range = s.tenant.Range
	s.Config, s.writer, s.whole = &cfg, s.tenant, nil
}

// awaitLoadTurn keeps the loads of many tenants from adding up.
func (s *session) awaitLoadTurn(t *background.Task) (end func(), _ error) {
	for s.tenant != nil {
		if end, ok := s.into.BeginLoad(t.Now()); ok {
			return end, nil
		}
		if !s.pause(t, leaderPoll) {
			return nil, errEnded
		}
	}
	return func() {}, nil
}

// paced returns the function to call between two steps of bulk work. Only a tenant's move rests, because it
// has neighbours, and not while its clients' requests are held.
func (s *session) paced(t *background.Task) (rest func()) {
	if s.tenant == nil {
		return func() {}
	}
	pacer := s.into.Pacer(t)
	return func() {
		if s.Cluster.State().GetMode() != modePromoting {
			pacer.Rest()
		}
	}
}

// download fetches the source's snapshot at that pace.
func (s *session) download(t *background.Task, opts load.Options) (*load.Snapshot, error) {
	report, rest := opts.Progress, s.paced(t)
	opts.Progress = func(p load.Progress) {
		report(p)
		rest()
	}
	return s.source.Snapshot(t, opts)
}

// gather lets changes gather from a time on. No client waits for a tenant's copy unless requests are held, and the
// batches of many tenants add up, so they are several times as far apart as a cluster's.
func (s *session) gather(t *background.Task, since time.Time) {
	for i := range time.Duration(4) {
		if s.Cluster.State().GetMode() == modePromoting || !s.pause(t, min((i+1)*batchInterval-t.Now().Sub(since), batchInterval)) {
			return
		}
	}
}
