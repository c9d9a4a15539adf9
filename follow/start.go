package follow

import (
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"strings"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/follow/errkind"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

const (
	// maxSourceBytes leaves room in the replicated state for the rest of the record.
	maxSourceBytes = 96 << 10
	// emptyRevision is that of a cluster that was never written to.
	emptyRevision = 1
)

var errProxy = errkind.Refuse("the source is etcd's gRPC proxy, which changes errors and spreads calls over the members, so no copy through it " +
	"can be promoted; give `hawser follow start` the members' own endpoints")

// Start makes this cluster a follower, or changes the settings of one.
func (a *Admin) Start(t *background.Task, r *adminpb.StartFollowingRequest) (*adminpb.FollowStatus, error) {
	status, err := a.rules.start(t, r, nil)
	if err == nil {
		a.cfg.Logger.Info("started to follow", zap.Strings("source", status.Endpoints), zap.Bool("forward", r.Forward))
	}
	return status, err
}

// CheckStart returns the error that Start would, and changes nothing.
func (a *Admin) CheckStart(t *background.Task, r *adminpb.StartFollowingRequest) error {
	_, err := a.rules.start(t, r, errUnchanged)
	return err
}

// candidate is a source with which a start is requested.
type candidate struct {
	standby.SourceIdentity
	source   Source
	request  *adminpb.StartFollowingRequest
	settings *adminpb.FollowSource
	// revision is the source's, and before the target's state at the time of the request.
	revision int64
	before   *placementpb.FollowResult
	marks    Marks
}

// examine connects to the source of a request, and refuses one that nothing can follow. The caller closes it.
func (a *Admin) examine(t *background.Task, r *adminpb.StartFollowingRequest, smallBuffers bool) (_ *candidate, err error) {
	if proto.Size(r.Source) > maxSourceBytes {
		return nil, errkind.Invalid("the source's endpoints, certificates and login exceed %d KiB", maxSourceBytes>>10)
	}
	before, err := a.cfg.Cluster.Read(t)
	if err != nil {
		return nil, err
	}
	settings := proto.CloneOf(cmp.Or(r.Source, new(adminpb.FollowSource)))
	settings.ClusterId, settings.PreviousValues, settings.SmallBuffers = 0, false, smallBuffers
	if mode := before.State.GetMode(); mode != modeNone && mode != modeFenced && before.Revision != emptyRevision {
		settings.ClusterId = RecordOf(before.State).SourceClusterId
	}
	source, id, err := a.cfg.connect(t, settings)
	if errors.Is(err, errkind.ErrInvalid) || err != nil && t.Stopped() {
		return nil, err
	} else if err != nil {
		return nil, errkind.New(errkind.ErrUnreachable, "%v", err)
	}
	defer func() {
		if err != nil {
			source.Close()
		}
	}()
	if id.ClusterID == a.cfg.ClusterID {
		return nil, errkind.Refuse("the source is this cluster (%x); two clusters need different values of --initial-cluster-token", id.ClusterID)
	}
	if err := checkWritable(id); err != nil {
		return nil, errkind.Refuse("%v", err)
	}
	if id.Proxy {
		return nil, errProxy
	}
	settings.ClusterId, settings.RefuseAnonymous = id.ClusterID, (id.WantsCertificate || id.Host != 0) && !r.AllowAnonymous
	settings.HostClusterId = id.Host
	revision, err := source.Revision(t)
	if err != nil {
		return nil, errkind.Refuse("read the source's revision: %v", err)
	}
	c := &candidate{SourceIdentity: id, source: source, request: r, settings: settings, revision: revision, before: before}
	if c.marks, err = sourceMarks(t, source, id); err != nil {
		return nil, errkind.Refuse("%v", err)
	}
	return c, nil
}

// follow completes the draft of a start that the target has admitted with some risks.
func (c *candidate) follow(d *draft, risks []risk.Risk, date time.Time) error {
	d.state.Mode, d.state.Writer, d.state.Forward, d.state.FenceToken = modeLoading, 0, c.request.Forward, 0
	if d.record.Loaded && d.state.IncompleteUntil == 0 {
		d.state.Mode = modeFollowing
	} else if err := (etcdfile.ReadOptions{SkipVersionCheck: c.settings.SkipVersionCheck}).CheckStorageVersion(c.StorageVersion); err != nil {
		return errkind.Refuse("%v", err)
	}
	d.record.Source, d.record.Halted = c.settings, ""
	d.record.SourceClusterId, d.record.SourceIsHawser, d.record.SourceVersion = c.ClusterID, c.Hawser, storable(c.Version)
	now := date.UnixMilli()
	d.record.Report = &adminpb.FollowReport{
		UnixMs: now, SourceRevision: c.revision, LagRevisions: max(c.revision-d.revision, 0), CompleteUnixMs: cmp.Or(d.record.Report.CompleteUnixMs, now),
		HeardUnixMs: now, SourceUsedBytes: d.record.Report.SourceUsedBytes, SourceCompacted: d.record.Report.SourceCompacted,
	}
	return risk.Check(risks...)
}

// newFenceBase makes tokens differ between followers, and between one follower's periods of following. They stay
// far from 0, which is an operator's fence.
func (a *Admin) newFenceBase(t *background.Task, d *draft, tenant uint64) uint64 {
	hash := fnv.New64a()
	fmt.Fprint(hash, a.cfg.ClusterID, tenant, a.cfg.NodeID, d.state.Version, t.Now().UnixNano())
	return hash.Sum64()>>2 | 1<<62
}

// OpenURL returns an address at which this cluster is known to admit clients without a certificate, or "".
func (a *Admin) OpenURL() string { return a.cfg.anyOpenURL() }

func (c *Config) anyOpenURL() string {
	if c.OpenURL != "" {
		return c.OpenURL
	}
	for _, url := range c.ClientURLs() {
		if strings.HasPrefix(url, "http://") {
			return url
		}
	}
	return ""
}
