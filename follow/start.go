package follow

import (
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"strings"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

const (
	// maxSourceBytes leaves room in the replicated state for the rest of the record.
	maxSourceBytes = 96 << 10
	// emptyRevision is that of a cluster that was never written to.
	emptyRevision = 1
)

var errProxy = refuse("the source is etcd's gRPC proxy, which changes errors and spreads calls over the members, so no copy through it " +
	"can be promoted; give `hawser follow start` the members' own endpoints")

// Start makes this cluster a follower, or changes the settings of one.
func (a *Admin) Start(t *background.Task, r *adminpb.StartFollowingRequest) (*adminpb.FollowStatus, error) {
	status, err := a.start(t, r, nil)
	if err == nil {
		a.cfg.Logger.Info("started to follow", zap.Strings("source", status.Endpoints), zap.Bool("forward", r.Forward))
	}
	return status, err
}

// CheckStart returns the error that Start would, and changes nothing.
func (a *Admin) CheckStart(t *background.Task, r *adminpb.StartFollowingRequest) error {
	_, err := a.start(t, r, errUnchanged)
	return err
}

// start checks a request and drafts its change. verdict is the result of that edit: nil commits it.
func (a *Admin) start(t *background.Task, r *adminpb.StartFollowingRequest, verdict error) (*adminpb.FollowStatus, error) {
	if proto.Size(r.Source) > maxSourceBytes {
		return nil, invalid("the source's endpoints, certificates and login exceed %d KiB", maxSourceBytes>>10)
	}
	before, err := a.cfg.Cluster.Read(t)
	if err != nil {
		return nil, err
	}
	settings := proto.CloneOf(cmp.Or(r.Source, new(adminpb.FollowSource)))
	settings.ClusterId, settings.PreviousValues = 0, false
	target := a.cfg.target()
	target.configure(settings)
	if mode := before.State.GetMode(); mode != modeNone && mode != modeFenced && before.Revision != emptyRevision {
		settings.ClusterId = RecordOf(before.State).SourceClusterId
	}
	source, id, err := a.cfg.connect(t, settings)
	if errors.Is(err, ErrInvalid) || err != nil && t.Stopped() {
		return nil, err
	} else if err != nil {
		return nil, kindError{ErrUnreachable, err.Error()}
	}
	defer source.Close()
	if id.ClusterID == a.cfg.ClusterID {
		return nil, refuse("the source is this cluster (%x); two clusters need different values of --initial-cluster-token", id.ClusterID)
	}
	if err := checkWritable(id); err != nil {
		return nil, refuse("%v", err)
	}
	if id.Proxy {
		return nil, errProxy
	}
	settings.ClusterId, settings.RefuseAnonymous = id.ClusterID, id.WantsCertificate && !r.AllowAnonymous
	settings.HostClusterId = id.Host
	revision, err := source.Revision(t)
	if err != nil {
		return nil, refuse("read the source's revision: %v", err)
	}
	c := &candidate{Identity: id, source: source, request: r, revision: revision, before: before}
	release, err := target.checkStart(t, a, c)
	if err != nil {
		return nil, err
	}
	defer release()
	return a.update(t, func(d *draft) error {
		if err := target.admit(t, a, d, c); err != nil {
			return err
		}
		d.state.Mode, d.state.Writer, d.state.Forward, d.state.FenceToken = modeLoading, 0, r.Forward, 0
		if d.record.Loaded && d.state.IncompleteUntil == 0 {
			d.state.Mode = modeFollowing
		} else if err := (load.Options{SkipVersionCheck: settings.SkipVersionCheck}).CheckStorageVersion(id.StorageVersion); err != nil {
			return refuse("%v", err)
		}
		d.record.Source, d.record.Halted = settings, ""
		d.record.SourceClusterId, d.record.SourceIsHawser, d.record.SourceVersion = id.ClusterID, id.Hawser, storable(id.Version)
		now := a.cfg.date(t).UnixMilli()
		d.record.Report = &adminpb.FollowReport{
			UnixMs: now, SourceRevision: revision, LagRevisions: max(revision-d.revision, 0), CompleteUnixMs: cmp.Or(d.record.Report.CompleteUnixMs, now),
			HeardUnixMs: now, SourceUsedBytes: d.record.Report.SourceUsedBytes, SourceCompacted: d.record.Report.SourceCompacted,
		}
		return verdict
	})
}

// admit checks that this cluster's history is a prefix of the source's, as far as their states tell.
// It gives the draft a new record if the source is new.
func (a *Admin) admit(t *background.Task, d *draft, id Identity, r *adminpb.StartFollowingRequest) error {
	mode, loaded, report := d.state.Mode, false, new(adminpb.FollowReport)
	blank := d.revision == emptyRevision && d.state.IncompleteUntil == 0
	switch promotion := promotedFrom(id, a.cfg.ClusterID); {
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
	case a.cfg.HasAuth() && !r.ReplaceAuth && id.Host == 0:
		return refuse("this cluster has users or roles, which the source's would replace; use --replace-auth to accept that")
	}
	d.record = &adminpb.FollowRecord{FenceBase: a.newFenceBase(t, d, 0), Loaded: loaded, EverLoaded: loaded, Report: report}
	return nil
}

// newFenceBase makes tokens differ between followers, and between one follower's periods of following. They stay
// far from 0, which is an operator's fence.
func (a *Admin) newFenceBase(t *background.Task, d *draft, tenant uint64) uint64 {
	hash := fnv.New64a()
	fmt.Fprint(hash, a.cfg.ClusterID, tenant, a.cfg.NodeID, d.state.Version, t.Now().UnixNano())
	return hash.Sum64()>>2 | 1<<62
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

// checkAccess refuses a source that forwarding would expose.
func (a *Admin) checkAccess(id Identity, r *adminpb.StartFollowingRequest) error {
	if id.Host != 0 {
		return a.checkOwnUsers(r)
	}
	if url := a.OpenURL(); url != "" && id.OnlyCertificates && r.Forward && !r.AllowAnonymous {
		return refuse("only client certificates protect the source, and this cluster admits clients without one at %s, so with --forward "+
			"anybody there could write to the source; use https URLs with --client-cert-auth here, or confirm with --allow-anonymous", url)
	}
	return nil
}

// OpenURL returns an address at which this cluster is known to admit clients without a certificate, or "".
func (a *Admin) OpenURL() string {
	if a.cfg.OpenURL != "" || a.cfg.ClientURLs == nil {
		return a.cfg.OpenURL
	}
	for _, url := range a.cfg.ClientURLs() {
		if strings.HasPrefix(url, "http://") {
			return url
		}
	}
	return ""
}
