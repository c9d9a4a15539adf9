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
	"github.com/hawser-kv/hawser/internal/risk"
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
	settings.ClusterId, settings.RefuseAnonymous = id.ClusterID, (id.WantsCertificate || id.Host != 0) && !r.AllowAnonymous
	settings.HostClusterId = id.Host
	revision, err := source.Revision(t)
	if err != nil {
		return nil, refuse("read the source's revision: %v", err)
	}
	c := &candidate{Identity: id, source: source, request: r, revision: revision, before: before}
	if c.marks, err = sourceMarks(t, source, id); err != nil {
		return nil, refuse("%v", err)
	}
	release, err := target.checkStart(t, a, c)
	if err != nil {
		return nil, err
	}
	defer release()
	return a.update(t, func(d *draft) error {
		risks, err := target.admit(t, a, d, c)
		if err != nil {
			return err
		}
		d.state.Mode, d.state.Writer, d.state.Forward, d.state.FenceToken = modeLoading, 0, r.Forward, 0
		if d.record.Loaded && d.state.IncompleteUntil == 0 {
			d.state.Mode = modeFollowing
		} else if err := (load.Options{SkipVersionCheck: settings.SkipVersionCheck}).CheckStorageVersion(id.StorageVersion); err != nil {
			return refuse("%v", err)
		}
		if err := risk.Check(risks...); err != nil {
			return err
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

// keepAdvice says how a cluster keeps a copy that its source does not continue.
const keepAdvice = "to keep the copy, run `hawser follow stop` and promote it with --force"

// admit checks that this cluster's history is a prefix of the source's, as far as their states tell, and returns
// the risks to its keys and users. It gives the draft a new record if the source is new.
func (a *Admin) admit(t *background.Task, d *draft, c *candidate) (risks []risk.Risk, _ error) {
	mode, loaded, report := d.state.Mode, false, new(adminpb.FollowReport)
	blank := d.revision == emptyRevision && d.state.IncompleteUntil == 0
	switch promotion := promotedFrom(c.Identity, a.cfg.ClusterID); {
	case underWay(d.record.Promotion):
		return nil, errPromoting
	case mode == modeFenced && promotion != nil:
		if err := a.checkNoLostWrites(t, promotion.Revision, d.revision); err != nil {
			return nil, err
		}
		loaded, report.CompleteUnixMs = true, cmp.Or(promotion.CompleteUnixMs, promotion.HeldUnixMs)
	case mode == modeFenced && !blank:
		return nil, refuse("this cluster is not empty, and the source was not promoted in its place")
	case mode == modeNone && !blank:
		return nil, errNotEmpty
	case mode != modeNone && mode != modeFenced && d.record.SourceClusterId == c.ClusterID:
		return c.resume(t, d, keepAdvice)
	case !blank:
		return nil, refuse("this cluster is a copy of cluster %x, and the source is cluster %x; follow it from an empty cluster", d.record.SourceClusterId, c.ClusterID)
	case a.cfg.HasAuth() && c.Host == 0:
		users, roles := a.cfg.users().Len()
		risks = append(risks, risk.New(risk.ReplaceAuth, c.request.ReplaceAuth,
			"the source's users and roles would replace this cluster's (users: %d, roles: %d); add those that you need at the source first", users, roles))
	}
	d.record = &adminpb.FollowRecord{FenceBase: a.newFenceBase(t, d, 0), Loaded: loaded, EverLoaded: loaded, Report: report}
	return risks, nil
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

// accessRisks returns the risk that clients reach here what the source keeps from them.
func (a *Admin) accessRisks(c *candidate) []risk.Risk {
	effect := "read all of the source's keys"
	if c.request.Forward {
		effect += ", and write to the source"
	}
	switch url := a.OpenURL(); {
	case c.Host != 0 && !a.cfg.users().Enabled():
		return []risk.Risk{risk.New(risk.AllowAnonymous, c.request.AllowAnonymous, "the source is a tenant, whose users are not copied, and this cluster "+
			"has authentication off, so any of its clients could %s; add users and enable authentication here first", effect)}
	case c.Host == 0 && c.OnlyCertificates && url != "":
		return []risk.Risk{risk.New(risk.AllowAnonymous, c.request.AllowAnonymous, "only client certificates protect the source, and this cluster admits "+
			"clients without one at %s, so anybody there could %s; give every server here only https URLs with --client-cert-auth", url, effect)}
	case c.HidesAuthChanges:
		return []risk.Risk{risk.New(risk.AllowExposedKeys, c.request.AllowExposedKeys, "etcd %.20s does not report changes of its users, so a user who "+
			"loses a permission there could read newer keys here for a minute or more; upgrade etcd to 3.5.36 or later first", c.Version)}
	}
	return nil
}

// OpenURL returns an address at which this cluster is known to admit clients without a certificate, or "".
func (a *Admin) OpenURL() string { return a.cfg.anyOpenURL() }

func (c *Config) anyOpenURL() string {
	if c.OpenURL != "" || c.ClientURLs == nil {
		return c.OpenURL
	}
	for _, url := range c.ClientURLs() {
		if strings.HasPrefix(url, "http://") {
			return url
		}
	}
	return ""
}
