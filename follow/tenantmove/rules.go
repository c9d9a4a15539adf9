package tenantmove

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/follow/errkind"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

const (
	modeNone      = placementpb.FollowMode_FOLLOW_MODE_NONE
	modeLoading   = placementpb.FollowMode_FOLLOW_MODE_LOADING
	modePromoting = placementpb.FollowMode_FOLLOW_MODE_PROMOTING
	modeStopped   = placementpb.FollowMode_FOLLOW_MODE_STOPPED

	stepComparing = adminpb.FollowPromotion_STEP_COMPARING
	stepDone      = adminpb.FollowPromotion_STEP_DONE
)

// tenantRules are the commands for a tenant (R19).
type tenantRules struct {
	cfg *follow.Config
	*move
}

// date returns the time for the follow state.
func (g tenantRules) date(t *background.Task) time.Time { return g.cfg.Date(t.Now()) }

// move is a tenant that follows a source.
type move struct {
	*Node
	id    uint64
	moves *Moves
}

var (
	errNoMove          = errkind.Refuse("the tenant follows no source; see `hawser tenant status`")
	errTenantPromoting = errkind.Refuse("a promotion is under way; see `hawser tenant status`")
)

// lostAdvice follows the news that the source may lack what the tenant has.
const lostAdvice = "the tenant may have the only copy: bring the source's data back and repeat `hawser tenant follow`, " +
	"or keep the copy with `hawser tenant promote --force`"

// sharedLostAdvice replaces lostAdvice for a copy that cannot be promoted.
const sharedLostAdvice = "the tenant may have the only copy, mixed with keys of the source's tenants: as root, save the keys under its prefix"

func (g *move) tenant() *placementpb.Tenant { return g.Users().Tenants().ByID(g.id) }

func (g *move) state() *placementpb.FollowState { return g.moves.State(g.id) }

// Start needs no check of the clients' access, because only the tenant's users reach the source.
func (g tenantRules) Start(t *background.Task, r *adminpb.StartFollowingRequest, verdict error) (*placementpb.FollowResult, error) {
	c, err := follow.Examine(t, g.cfg, r, true)
	if err != nil {
		return nil, err
	}
	defer c.Source.Close()
	release, err := g.moves.reserve(g.id)
	if err != nil {
		return nil, err
	}
	defer release()
	err = g.checkSource(t, c)
	if forwards := c.Before.State.ReadOnly() && c.Before.State.Forward; err == nil && r.Forward && !forwards {
		err = checkUnfenced(t, c.Source)
	}
	if errors.Is(err, errUnfit) {
		return nil, errkind.Refuse("%v", err)
	} else if err != nil {
		return nil, err
	}
	return follow.Update(t, g.cfg.Cluster, func(d *follow.Draft) error {
		risks, err := g.admit(t, d, c)
		if err != nil {
			return err
		}
		return cmp.Or(c.Follow(d, risks, g.date(t)), verdict)
	})
}

// checkSource refuses a start that is sure to fail. Only the snapshot tells the source's bytes.
func (g tenantRules) checkSource(t *background.Task, c *follow.Candidate) error {
	tenant := g.tenant()
	if tenant == nil {
		return errkind.Refuse("the tenant has been removed")
	}
	if err := checkUnshared(t, g.cfg, c.Source, c.SourceIdentity); err != nil {
		return errkind.Refuse("%v", err)
	}
	all, err := c.Source.Range(t, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true})
	if err != nil {
		return errkind.Refuse("count the source's keys: %v", err)
	}
	leases, err := c.Source.Leases(t)
	if err != nil {
		return errkind.Refuse("list the source's leases: %v", err)
	}
	if err := g.CheckEmpty(t, tenant); err != nil {
		return err
	}
	return g.CheckRoom(tenant, sourceSize{Revision: all.Header.GetRevision(), Keys: all.Count, Leases: int64(len(leases))})
}

// checkUnshared returns ErrShared if the follower's login is that of root in a Hawser with tenants. Those in an etcd
// show only in its snapshot.
func checkUnshared(t *background.Task, cfg *follow.Config, source follow.Source, id standby.SourceIdentity) error {
	if !id.Hawser || id.Host != 0 {
		return nil
	}
	users, err := source.AuthSnapshot(t, cfg.Load)
	if err != nil {
		return fmt.Errorf("list the source's tenants: %w", err)
	}
	if len(users.State.GetTenants()) > 0 {
		return ErrShared
	}
	return nil
}

// checkUnfenced refuses to begin forwarding to a fenced source, because etcd would answer reads with outdated keys.
func checkUnfenced(t *background.Task, source follow.Source) error {
	switch tokens, err := source.Fences(t); {
	case err != nil:
		return errkind.Refuse("list the source's fences: %v", err)
	case len(tokens) > 0:
		return errkind.Refuse("the source has a fence or a CORRUPT alarm (%d), so its clients may have moved elsewhere; "+
			"lift that only if no promotion has succeeded, or import a snapshot with `hawser tenant import`", tokens[0])
	}
	return nil
}

// admit keeps an open move to its source. Clients may know that one's revisions, so it can be neither another
// cluster nor a restored one.
func (g tenantRules) admit(t *background.Task, d *follow.Draft, c *follow.Candidate) (risks []risk.Risk, err error) {
	behind := c.CheckRevision()
	switch {
	case c.Host == g.cfg.ClusterID: // Its revision would rise with the cluster's.
		return nil, errkind.Refuse("the source is a tenant of this cluster; copy it with `hawser tenant import`")
	case follow.UnderWay(d.Record.Promotion):
		return nil, errTenantPromoting
	case d.State.Mode == modeNone:
		d.Record = &adminpb.FollowRecord{FenceBase: follow.NewFenceBase(t, g.cfg, d, g.id), Report: new(adminpb.FollowReport)}
		d.State.Copied, d.State.CopiedAt, d.Revision = 0, 0, follow.EmptyRevision
	case d.Record.SourceClusterId != c.ClusterID:
		return nil, errkind.Refuse("the tenant follows cluster %x, and the source is cluster %x, so it was restored or replaced; %s",
			d.Record.SourceClusterId, c.ClusterID, adviceAfterLoss(d.State, "`abandon`"))
	case behind != nil:
		return nil, errkind.Refuse("%v; %s", behind, adviceAfterLoss(d.State, "`abandon`"))
	default:
		if risks, err = g.resume(t, d, c); err != nil {
			return nil, err
		}
	}
	if jump := c.Revision - g.Router.LocalRevision(); jump > tenancy.MaxCutoverJump {
		risks = append(risks, risk.New(risk.AllowRevisionJump, c.Request.AllowRevisionJump, "this cluster's revision would jump by about %d, so a "+
			"forced promotion from before the jump would take the revisions of all tenants back, unless its --bump-revision adds that; "+
			"take a backup after the load and let any standbys catch up, or give the source a cluster of its own", jump))
	}
	// A role's name is only a hint, so forwarding waits for the load to tell.
	d.Record.Shared = c.HasTenantRoles && !d.Record.EverLoaded
	return risks, nil
}

// resume prepares the draft of a start during a move, and returns the risks of a source that has lost revisions.
func (g tenantRules) resume(t *background.Task, d *follow.Draft, c *follow.Candidate) ([]risk.Risk, error) {
	advice := adviceToKeep(d.State)
	risks, err := c.Resume(t, d, advice)
	if known := follow.RecordOf(c.Before.State).Report.SourceRevision; c.Revision < known && c.Before.State.GetForward() {
		risks = append(risks, risk.New(risk.Discard, c.Request.Discard,
			"the source is at revision %d, and the tenant's clients may have seen %d, so it was restored or replaced; %s", c.Revision, known, advice))
	}
	if c.Request.Discard { // Without a checkpoint, a load compares nothing.
		d.State.Copied, d.State.CopiedAt, d.Revision = 0, 0, follow.EmptyRevision
	}
	return risks, err
}

// adviceToKeep says how not to lose what only the tenant may have.
func adviceToKeep(state *placementpb.FollowState) string {
	switch {
	case state.GetCopied() == 0:
		return "the tenant has no complete copy: run `hawser tenant abandon`"
	case follow.RecordOf(state).Shared:
		return sharedLostAdvice
	}
	return lostAdvice
}

// adviceAfterLoss is adviceToKeep, and names the commands that give the copy up.
func adviceAfterLoss(state *placementpb.FollowState, commands string) string {
	if state.GetCopied() == 0 {
		return adviceToKeep(state)
	}
	return adviceToKeep(state) + "; to give the copy up, add --discard to " + commands
}

// Promote refuses what begin would, in a tenant's words. It opens nothing to anonymous clients, because the cluster's
// users guard the tenant before and after.
func (g tenantRules) Promote(t *background.Task, r *adminpb.PromoteRequest, begin func(*follow.Draft) error) (*placementpb.FollowResult, error) {
	if r.Force {
		return g.force(t, r)
	}
	return follow.Update(t, g.cfg.Cluster, func(d *follow.Draft) error {
		switch mode := d.State.Mode; {
		case mode == modeNone && (d.Record.Promotion.GetStep() != stepDone || g.tenant().GetImport() != nil):
			return errNoMove
		case mode == modeLoading:
			return errkind.Refuse("the tenant is still loading; see `hawser tenant status`")
		}
		return begin(d)
	})
}

// Stop ends a move, and leaves the import open. The state still says whether clients may have come here.
func (g tenantRules) Stop(t *background.Task, discard bool) (*placementpb.FollowResult, error) {
	current, err := g.cfg.Cluster.Read(t)
	if err != nil {
		return nil, err
	}
	if state := current.State; !discard && state.ReadOnly() && state.Mode != modePromoting && state.Copied > 0 && g.tenant().GetImport() != nil {
		doubt := errors.New("the source has not matched the tenant since it showed another history")
		if !follow.RecordOf(state).Diverged {
			_, doubt = follow.Probe(t, g.cfg, follow.RecordOf(state), state.Copied)
		}
		if doubt != nil {
			return nil, risk.Check(risk.New(risk.Discard, false, "the copy of the source's revision %d would be deleted, but %v; %s", state.Copied, doubt, adviceToKeep(state)))
		}
	}
	follow.ReleaseBeforeStop(t, g.cfg, current.State)
	return follow.Update(t, g.cfg.Cluster, func(d *follow.Draft) error {
		switch mode := d.State.Mode; {
		case mode == modePromoting:
			return errTenantPromoting
		case mode == modeNone && (d.State.Version == 0 || d.Record.Promotion.GetStep() == stepDone):
			return errNoMove
		case mode == modeNone:
			return follow.ErrUnchanged
		}
		forwarded := d.State.Forward
		d.FailPromotion("the move was abandoned", g.date(t))
		d.Leave(modeNone)
		d.State.Forward, d.Record.Halted = forwarded, ""
		return nil
	})
}

// Status returns that of a tenant. Without an open move, it is stopped while the tenant is closed: after an
// abandoned move, a restore from the middle of one, or during an import.
func (g tenantRules) Status(state *placementpb.FollowState, revision int64, now time.Time) *adminpb.FollowStatus {
	s := follow.StatusOf(state, revision, now)
	if state.ReadOnly() {
		if record := follow.RecordOf(state); state.Mode == modeStopped && (record.Diverged || record.Shared) {
			s.Forward = false
		}
		return s
	}
	tenant, promoted := g.tenant(), s.Promotion.GetStep() == stepDone
	if promoted {
		s.Revision, s.Promotion.BumpedTo = s.Promotion.Revision, state.BumpedTo
	}
	switch {
	case tenancy.Fenced(tenant):
		s.Phase, s.FenceToken = adminpb.FollowPhase_FOLLOW_PHASE_FENCED, tenant.Departure.Token
	case tenant.GetImport() == nil:
	case promoted || state.GetVersion() == 0:
		s.Phase = adminpb.FollowPhase_FOLLOW_PHASE_STOPPED
		s.Error = "an import has closed the tenant; unless it still runs, repeat it or the move, or run `hawser tenant import --abandon`"
	default:
		record := follow.RecordOf(state)
		s.Phase, s.Forward, s.Endpoints = adminpb.FollowPhase_FOLLOW_PHASE_STOPPED, state.Forward, record.Source.GetEndpoints()
		s.SourceClusterId, s.SourceIsHawser, s.SourceVersion = record.SourceClusterId, record.SourceIsHawser, record.SourceVersion
	}
	return s
}
