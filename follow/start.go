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
	// EmptyRevision is that of a cluster that was never written to.
	EmptyRevision = 1
)

var errProxy = errkind.Refuse("the source is etcd's gRPC proxy, which changes errors and spreads calls over the members, so no copy through it " +
	"can be promoted; give `hawser follow start` the members' own endpoints")

// Start makes this cluster a follower, or changes the settings of one.
func (a *Admin) Start(t *background.Task, r *adminpb.StartFollowingRequest) (*adminpb.FollowStatus, error) {
	after, err := a.rules.Start(t, r, nil)
	status, err := a.statusAfter(t, after, err)
	if err == nil {
		a.cfg.Logger.Info("started to follow", zap.Strings("source", status.Endpoints), zap.Bool("forward", r.Forward))
	}
	return status, err
}

// CheckStart returns the error that Start would, and changes nothing.
func (a *Admin) CheckStart(t *background.Task, r *adminpb.StartFollowingRequest) error {
	_, err := a.rules.Start(t, r, ErrUnchanged)
	return err
}

// Candidate is a source with which a start is requested.
type Candidate struct {
	standby.SourceIdentity
	Source  Source
	Request *adminpb.StartFollowingRequest
	// Revision is the source's, and Before the target's state at the time of the request.
	Revision int64
	Before   *placementpb.FollowResult

	settings *adminpb.FollowSource
	marks    Marks
}

// Examine connects to the source of a request, and refuses one that nothing can follow. The caller closes it.
// smallBuffers is that of adminpb.FollowSource.
func Examine(t *background.Task, cfg *Config, r *adminpb.StartFollowingRequest, smallBuffers bool) (_ *Candidate, err error) {
	if proto.Size(r.Source) > maxSourceBytes {
		return nil, errkind.Invalid("the source's endpoints, certificates and login exceed %d KiB", maxSourceBytes>>10)
	}
	before, err := cfg.Cluster.Read(t)
	if err != nil {
		return nil, err
	}
	settings := proto.CloneOf(cmp.Or(r.Source, new(adminpb.FollowSource)))
	settings.ClusterId, settings.PreviousValues, settings.SmallBuffers = 0, false, smallBuffers
	if mode := before.State.GetMode(); mode != modeNone && mode != modeFenced && before.Revision != EmptyRevision {
		settings.ClusterId = RecordOf(before.State).SourceClusterId
	}
	source, id, err := cfg.connect(t, settings)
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
	if id.ClusterID == cfg.ClusterID {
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
	c := &Candidate{SourceIdentity: id, Source: source, Request: r, settings: settings, Revision: revision, Before: before}
	if c.marks, err = sourceMarks(t, source, id); err != nil {
		return nil, errkind.Refuse("%v", err)
	}
	return c, nil
}

// CheckRevision returns an error if the source is behind the copy.
func (c *Candidate) CheckRevision() error {
	if c.Revision < c.Before.Revision {
		return restored(c.Revision, c.Before.Revision)
	}
	return nil
}

// Follow completes the draft of a start that the target has admitted with some risks.
func (c *Candidate) Follow(d *Draft, risks []risk.Risk, date time.Time) error {
	d.State.Mode, d.State.Writer, d.State.Forward, d.State.FenceToken = modeLoading, 0, c.Request.Forward, 0
	if d.Record.Loaded && d.State.IncompleteUntil == 0 {
		d.State.Mode = modeFollowing
	} else if err := (etcdfile.ReadOptions{SkipVersionCheck: c.settings.SkipVersionCheck}).CheckStorageVersion(c.StorageVersion); err != nil {
		return errkind.Refuse("%v", err)
	}
	d.Record.Source, d.Record.Halted = c.settings, ""
	d.Record.SourceClusterId, d.Record.SourceIsHawser, d.Record.SourceVersion = c.ClusterID, c.Hawser, Storable(c.Version)
	now := date.UnixMilli()
	d.Record.Report = &adminpb.FollowReport{
		UnixMs: now, SourceRevision: c.Revision, LagRevisions: max(c.Revision-d.Revision, 0), CompleteUnixMs: cmp.Or(d.Record.Report.CompleteUnixMs, now),
		HeardUnixMs: now, SourceUsedBytes: d.Record.Report.SourceUsedBytes, SourceCompacted: d.Record.Report.SourceCompacted,
	}
	return risk.Check(risks...)
}

// NewFenceBase makes tokens differ between followers, and between one follower's periods of following. They stay
// far from 0, which is an operator's fence. target identifies a follower within this cluster, and is 0 for all of it.
func NewFenceBase(t *background.Task, cfg *Config, d *Draft, target uint64) uint64 {
	hash := fnv.New64a()
	fmt.Fprint(hash, cfg.ClusterID, target, cfg.NodeID, d.State.Version, t.Now().UnixNano())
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
