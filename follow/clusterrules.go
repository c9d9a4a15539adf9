package follow

import (
	"cmp"
	"time"

	"github.com/hawser-kv/hawser/follow/errkind"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// clusterRules are the commands for the whole cluster (R14).
type clusterRules struct{ cfg *Config }

// Start refuses to make this cluster the copy of a tenant if it has tenants itself, because it keeps its own users.
func (a clusterRules) Start(t *background.Task, r *adminpb.StartFollowingRequest, verdict error) (*placementpb.FollowResult, error) {
	c, err := Examine(t, a.cfg, r, false)
	if err != nil {
		return nil, err
	}
	defer c.Source.Close()
	if c.Host != 0 && a.cfg.Users().Tenants().Len() > 0 {
		return nil, errkind.Refuse("the source is a tenant, and this cluster has tenants of its own; move it into one with `hawser tenant follow`")
	}
	return Update(t, a.cfg.Cluster, func(d *Draft) error {
		risks, err := a.admit(t, d, c)
		if err != nil {
			return err
		}
		if err := c.CheckRevision(); err != nil {
			return errkind.Refuse("%v", err)
		}
		return cmp.Or(c.Follow(d, append(risks, a.accessRisks(c)...), a.cfg.date(t)), verdict)
	})
}

// keepAdvice says how a cluster keeps a copy that its source does not continue.
const keepAdvice = "to keep the copy, run `hawser follow stop` and promote it with --force"

// admit checks that this cluster's history is a prefix of the source's, as far as their states tell, and returns
// the risks to its keys and users. It gives the draft a new record if the source is new.
func (a clusterRules) admit(t *background.Task, d *Draft, c *Candidate) (risks []risk.Risk, _ error) {
	mode, loaded, report := d.State.Mode, false, new(adminpb.FollowReport)
	users, roles := a.cfg.Users().Len()
	blank := d.Revision == EmptyRevision && d.State.IncompleteUntil == 0
	switch promotion := promotedFrom(c.SourceIdentity, a.cfg.ClusterID); {
	case UnderWay(d.Record.Promotion):
		return nil, errPromoting
	case mode == modeFenced && promotion != nil:
		if err := a.checkNoLostWrites(t, promotion.Revision, d.Revision); err != nil {
			return nil, err
		}
		loaded, report.CompleteUnixMs = true, cmp.Or(promotion.CompleteUnixMs, promotion.HeldUnixMs)
	case mode == modeFenced && !blank:
		return nil, errkind.Refuse("this cluster is not empty, and the source was not promoted in its place")
	case mode == modeNone && !blank:
		return nil, ingest.ErrNotEmpty
	case mode != modeNone && mode != modeFenced && d.Record.SourceClusterId == c.ClusterID:
		return c.Resume(t, d, keepAdvice)
	case !blank:
		return nil, errkind.Refuse("this cluster is a copy of cluster %x, and the source is cluster %x; follow it from an empty cluster", d.Record.SourceClusterId, c.ClusterID)
	case users+roles > 0 && c.Host == 0:
		risks = append(risks, risk.New(risk.ReplaceAuth, c.Request.ReplaceAuth,
			"the source's users and roles would replace this cluster's (users: %d, roles: %d); add those that you need at the source first", users, roles))
	}
	d.Record = &adminpb.FollowRecord{FenceBase: NewFenceBase(t, a.cfg, d, 0), Loaded: loaded, EverLoaded: loaded, Report: report}
	return risks, nil
}

// checkNoLostWrites allows revisions above the copied one if they are only those that a crash skips.
func (a clusterRules) checkNoLostWrites(t *background.Task, copied, revision int64) error {
	if revision <= copied {
		return nil
	}
	changed, err := a.cfg.Changed(t, copied, revision)
	if changed {
		return errkind.Refuse("this cluster has writes after revision %d, which the promotion of the source lost: "+
			"keep it to salvage them, and follow from an empty cluster", copied)
	}
	return err
}

// accessRisks returns the risk that clients reach here what the source keeps from them.
func (a clusterRules) accessRisks(c *Candidate) []risk.Risk {
	effect := "read all of the source's keys"
	if c.Request.Forward {
		effect += ", and write to the source"
	}
	switch url := a.cfg.anyOpenURL(); {
	case c.Host != 0 && !a.cfg.Users().Enabled():
		return []risk.Risk{risk.New(risk.AllowAnonymous, c.Request.AllowAnonymous, "the source is a tenant, whose users are not copied, and this cluster "+
			"has authentication off, so any of its clients could %s; add users and enable authentication here first", effect)}
	case c.Host == 0 && c.OnlyCertificates && url != "":
		return []risk.Risk{risk.New(risk.AllowAnonymous, c.Request.AllowAnonymous, "only client certificates protect the source, and this cluster admits "+
			"clients without one at %s, so anybody there could %s; give every server here only https URLs with --client-cert-auth", url, effect)}
	case c.HidesAuthChanges:
		return []risk.Risk{risk.New(risk.AllowExposedKeys, c.Request.AllowExposedKeys, "etcd %.20s does not report changes of its users, so a user who "+
			"loses a permission there could read newer keys here for a minute or more; upgrade etcd to 3.5.36 or later first", c.Version)}
	}
	return nil
}

func (a clusterRules) Promote(t *background.Task, r *adminpb.PromoteRequest, begin func(*Draft) error) (*placementpb.FollowResult, error) {
	if err := a.checkOpenPort(t, r); err != nil {
		return nil, err
	}
	if r.Force {
		return a.force(t, r.BumpRevision, r.AllowExposedKeys)
	}
	return Update(t, a.cfg.Cluster, begin)
}

func (a clusterRules) Stop(t *background.Task, _ bool) (*placementpb.FollowResult, error) {
	current, err := a.cfg.Cluster.Read(t)
	if err != nil {
		return nil, err
	}
	if current.State.GetMode() == modePromoting {
		return nil, errPromoting
	}
	ReleaseBeforeStop(t, a.cfg, current.State)
	return Update(t, a.cfg.Cluster, func(d *Draft) error {
		switch d.State.Mode {
		case modeNone, modeFenced:
			return errNotFollower
		case modePromoting:
			return errPromoting
		}
		if midReload(d.State, d.Record) {
			return errkind.Refuse("a load is changing this copy, which a stop would leave unusable; the load needs no source, so wait for its end")
		}
		d.FailPromotion("following was stopped", a.cfg.date(t))
		d.Record.Halted, d.Record.Suspect = "", false
		d.Leave(modeStopped)
		return nil
	})
}

// midReload reports whether only the snapshot that the follower task holds can make a formerly complete
// copy complete again.
func midReload(state *placementpb.FollowState, record *adminpb.FollowRecord) bool {
	stage := load.Stage(record.Report.GetLoad().GetStage())
	return record.EverLoaded && state.IncompleteUntil != 0 && stage != "" && stage != stageWaiting && stage != load.Downloading
}

func (clusterRules) Status(state *placementpb.FollowState, revision int64, now time.Time) *adminpb.FollowStatus {
	return StatusOf(state, revision, now)
}
