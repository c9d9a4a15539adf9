package follow

import (
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// DefaultBump is what a forced promotion adds to the revision, unless the request names a number.
	DefaultBump = 1_000_000_000
	maxBump     = 1 << 50
	// maxSourceBytes leaves room in the replicated state for the rest of the record.
	maxSourceBytes = 96 << 10
	// emptyRevision is that of a cluster that was never written to.
	emptyRevision = 1
)

// Admin carries out operators' requests on any member or proxy. Each can be repeated. It does not
// check the caller.
type Admin struct{ cfg Config }

// NewAdmin returns an Admin. It starts nothing.
func NewAdmin(cfg Config) *Admin { return &Admin{cfg} }

// LocalStatus returns the status as this node knows it.
func (a *Admin) LocalStatus(now time.Time) *adminpb.FollowStatus {
	return StatusOf(a.cfg.Cluster.State(), a.cfg.Revision(), now)
}

// Status is linearizable.
func (a *Admin) Status(t *background.Task) (*adminpb.FollowStatus, error) {
	return a.update(t, func(*draft) error { return errUnchanged })
}

func (a *Admin) update(t *background.Task, edit func(*draft) error) (*adminpb.FollowStatus, error) {
	after, err := update(t, a.cfg.Cluster, edit)
	var upgrade *placementpb.UpgradeError
	switch {
	case errors.As(err, &upgrade):
		return nil, refuse("following needs cluster version 3: %v", err)
	case errors.Is(err, ingest.ErrNotEmpty):
		return nil, errNotEmpty
	case errors.Is(err, ingest.ErrIncomplete):
		return nil, errIncomplete
	case errors.Is(err, ingest.ErrInvalid):
		return nil, invalid("%v", err)
	case err != nil:
		return nil, err
	}
	return StatusOf(after.State, after.Revision, t.Now()), nil
}

var (
	errNotEmpty = refuse("this cluster is not empty: only a cluster that has no leases and was never written to can follow. " +
		"If the source was promoted in its place, run `hawser follow fence` here first")
	errIncomplete  = refuse("this copy is incomplete, because its load has not finished; a load that has its snapshot needs no source, so wait for that one")
	errNotFollower = refuse("this cluster is not a follower")
	errPromoting   = refuse("a promotion is under way; see `hawser follow status`")
)

// Start makes this cluster a follower, or changes the settings of one.
func (a *Admin) Start(t *background.Task, r *adminpb.StartFollowingRequest) (*adminpb.FollowStatus, error) {
	if proto.Size(r.Source) > maxSourceBytes {
		return nil, invalid("the source's endpoints, certificates and login exceed %d KiB", maxSourceBytes>>10)
	}
	before, err := a.cfg.Cluster.Read(t)
	if err != nil {
		return nil, err
	}
	settings := proto.CloneOf(cmp.Or(r.Source, new(adminpb.FollowSource)))
	settings.ClusterId = 0
	if mode := before.State.GetMode(); mode != modeNone && mode != modeFenced && before.Revision != emptyRevision {
		settings.ClusterId = RecordOf(before.State).SourceClusterId
	}
	source, id, err := a.cfg.connect(t, settings)
	if errors.Is(err, ErrInvalid) || err != nil && t.Stopped() {
		return nil, err
	} else if err != nil {
		return nil, refuse("%v", err)
	}
	defer source.Close()
	if id.ClusterID == a.cfg.ClusterID {
		return nil, refuse("the source is this cluster (%x); two clusters need different values of --initial-cluster-token", id.ClusterID)
	}
	if err := id.checkWritable(); err != nil {
		return nil, refuse("%v", err)
	}
	settings.ClusterId = id.ClusterID
	revision, err := source.Revision(t)
	if err != nil {
		return nil, refuse("read the source's revision: %v", err)
	}
	status, err := a.update(t, func(d *draft) error {
		if err := a.admit(t, d, id, r); err != nil {
			return err
		}
		if revision < before.Revision {
			return refuse("%v", restored(revision, before.Revision))
		}
		d.state.Mode, d.state.Writer, d.state.Forward, d.state.FenceToken = modeLoading, 0, r.Forward, 0
		if d.record.Loaded && d.state.IncompleteUntil == 0 {
			d.state.Mode = modeFollowing
		}
		d.record.Source, d.record.Halted = settings, ""
		d.record.SourceClusterId, d.record.SourceIsHawser, d.record.SourceVersion = id.ClusterID, id.Hawser, storable(id.Version)
		now := t.Now().UnixMilli()
		d.record.Report = &adminpb.FollowReport{
			UnixMs: now, SourceRevision: revision, LagRevisions: max(revision-d.revision, 0), CompleteUnixMs: cmp.Or(d.record.Report.CompleteUnixMs, now),
			HeardUnixMs: now,
		}
		return nil
	})
	if err == nil {
		a.cfg.Logger.Info("started to follow", zap.Strings("source", status.Endpoints), zap.Bool("forward", r.Forward))
	}
	return status, err
}

// admit checks that this cluster's history is a prefix of the source's, as far as their states tell.
// It gives the draft a new record if the source is new.
func (a *Admin) admit(t *background.Task, d *draft, id Identity, r *adminpb.StartFollowingRequest) error {
	mode, loaded, report := d.state.Mode, false, new(adminpb.FollowReport)
	blank := d.revision == emptyRevision && d.state.IncompleteUntil == 0
	switch promotion := id.promotedFrom(a.cfg.ClusterID); {
	case underWay(d.record.Promotion):
		return errPromoting
	case mode == modeFenced && promotion != nil:
		if err := a.checkNoLostWrites(t, promotion.Revision, d.revision); err != nil {
			return err
		}
		loaded, report.CompleteUnixMs = true, cmp.Or(promotion.CompleteUnixMs, promotion.HeldUnixMs)
	case mode == modeFenced && !blank:
		return refuse("this cluster is not empty, and the source was not promoted in its place")
	case mode == modeNone && !blank:
		return errNotEmpty
	case mode != modeNone && mode != modeFenced && d.record.SourceClusterId == id.ClusterID:
		return nil
	case !blank:
		return refuse("this cluster is a copy of cluster %x, and the source is cluster %x; follow it from an empty cluster", d.record.SourceClusterId, id.ClusterID)
	case a.cfg.HasAuth() && !r.ReplaceAuth:
		return refuse("this cluster has users or roles, which the source's would replace; use --replace-auth to accept that")
	}
	// Tokens must differ between followers, and between one cluster's periods of following. They stay
	// far from 0, which is an operator's fence.
	hash := fnv.New64a()
	fmt.Fprint(hash, a.cfg.ClusterID, a.cfg.NodeID, d.state.Version, t.Now().UnixNano())
	d.record = &adminpb.FollowRecord{FenceBase: hash.Sum64()>>2 | 1<<62, Loaded: loaded, EverLoaded: loaded, Report: report}
	return nil
}

// checkNoLostWrites allows revisions above the copied one if they are only those that a crash skips.
func (a *Admin) checkNoLostWrites(t *background.Task, copied, revision int64) error {
	if revision <= copied {
		return nil
	}
	changed, err := a.cfg.Changed(t, copied, revision)
	if changed {
		return refuse("this cluster has writes after revision %d, which the promotion of the source lost: "+
			"keep it to salvage them, and follow from an empty cluster", copied)
	}
	return err
}

// Promote begins a promotion, which the follower task carries out, or completes a forced one.
func (a *Admin) Promote(t *background.Task, r *adminpb.PromoteRequest) (*adminpb.FollowStatus, error) {
	switch {
	case r.BumpRevision < 0 || r.BumpRevision > maxBump:
		return nil, invalid("the revision bump must be between 1 and %d", int64(maxBump))
	case r.Force:
		return a.force(t, cmp.Or(r.BumpRevision, DefaultBump))
	case r.BumpRevision != 0:
		return nil, invalid("only a forced promotion bumps the revision")
	}
	return a.update(t, func(d *draft) error {
		last := d.record.Promotion
		switch mode := d.state.Mode; {
		case underWay(last), mode == modeNone && last.GetStep() == stepDone:
			return errUnchanged
		case mode == modeNone:
			return errNotFollower
		case d.record.Halted != "":
			return refuse("following has halted: %s", d.record.Halted)
		case !active(mode):
			return refuse("this cluster is not following its source; run `hawser follow start`, or promote it with --force")
		case mode == modeLoading || d.record.Report.Load != nil:
			return refuse("this cluster is still loading; see `hawser follow status`")
		}
		d.record.Promotion = &adminpb.FollowPromotion{
			Attempt: last.GetAttempt() + 1, Step: stepComparing, SourceClusterId: d.record.SourceClusterId,
			FenceRemains: last.GetFenceRemains(), FenceToken: last.GetFenceToken(),
		}
		return nil
	})
}

// Stop ends following, and leaves a read-only copy.
func (a *Admin) Stop(t *background.Task) (*adminpb.FollowStatus, error) {
	current, err := a.cfg.Cluster.Read(t)
	if err != nil {
		return nil, err
	}
	// The stop erases the credentials, so this is the last chance to release a fence, also a late one.
	record := RecordOf(current.State)
	if mode := current.State.GetMode(); mode == modePromoting {
		return nil, errPromoting
	} else if failedAttempts(record) > 0 && (active(mode) || record.Halted != "" || mode == modeStopped && record.Promotion.FenceRemains) {
		_ = a.cfg.releaseFailed(t, record) // The status shows a fence that is known to remain.
	}
	return a.update(t, func(d *draft) error {
		switch d.state.Mode {
		case modeNone, modeFenced:
			return errNotFollower
		case modePromoting:
			return errPromoting
		}
		if midReload(d.state, d.record) {
			return refuse("a load is changing this copy, which a stop would leave unusable; the load needs no source, so wait for its end")
		}
		d.failPromotion("following was stopped", t.Now())
		d.record.Halted, d.record.Suspect = "", false
		d.leave(modeStopped)
		return nil
	})
}

// midReload reports whether only the snapshot that the follower task holds can make a formerly complete
// copy complete again.
func midReload(state *placementpb.FollowState, record *adminpb.FollowRecord) bool {
	stage := load.Stage(record.Report.GetLoad().GetStage())
	return record.EverLoaded && state.IncompleteUntil != 0 && stage != "" && stage != stageWaiting && stage != load.Downloading
}

// Fence makes this cluster read-only, or releases a follower's fence.
func (a *Admin) Fence(t *background.Task, r *adminpb.FenceRequest) (*adminpb.FollowStatus, error) {
	if r.Release && r.Token == 0 {
		return nil, invalid("an operator's fence ends only by `hawser follow start` or `hawser follow promote --force`")
	}
	return a.update(t, func(d *draft) error {
		fenced := d.state.Mode == modeFenced
		switch same := fenced && d.state.FenceToken == r.Token; {
		case r.Release && same:
			d.state.Mode, d.state.FenceToken = modeNone, 0
		case r.Release, same:
			return errUnchanged
		case fenced && r.Token != 0:
			return refuse("this cluster is already fenced, by an operator or another follower")
		case !fenced && d.state.Mode != modeNone:
			return refuse("this cluster is a follower, and accepts no writes")
		default:
			d.state.Mode, d.state.FenceToken = modeFenced, r.Token
		}
		return nil
	})
}
