package standby

import (
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// This file has what a followed cluster tells about itself and its changes. Both the follower and the
// proxy's relay of a moving tenant's watchers read it.

// Reader is a connection to a source. Several tasks may call it at once. Every call fails in bounded time if the
// source is silent, and at once after Close.
type Reader interface {
	// Identify is the first call. It returns another cluster than the settings name only if all
	// endpoints lead to others. Later calls fail if the cluster changes. follow.ErrDenied. It may be
	// repeated after expbackoff.ErrConnecting.
	Identify(t *background.Task) (SourceIdentity, error)
	// Revision returns the current revision, linearizably.
	Revision(t *background.Task) (int64, error)
	// Range reads at the request's revision. mvcc.ErrCompacted.
	Range(t *background.Task, r *pb.RangeRequest) (*pb.RangeResponse, error)
	// Compacted returns the greater of known and the compacted revision.
	Compacted(t *background.Task, known int64) (int64, error)
	// Watch streams the changes of all keys, from a revision on.
	Watch(t *background.Task, from int64) (SourceStream, error)
	// WatchKeys is Watch for an interval, as etcd names it. The stream advances on the source's progress notifications.
	WatchKeys(t *background.Task, key, rangeEnd []byte, from int64) (SourceStream, error)
	Close()
}

// SourceIdentity describes a source.
type SourceIdentity struct {
	ClusterID uint64
	Version   string
	Hawser    bool
	// Host, unless 0, is the cluster of which the source is a tenant (R20). ClusterID is then the tenant's own.
	Host uint64
	// Status is the source's own. It is nil for etcd.
	Status *adminpb.FollowStatus
	// StorageVersion is that of etcd's snapshots. It is empty for Hawser, and before etcd 3.6.
	StorageVersion string
	// HasTenantRoles is true for an etcd with roles that are named as those in root's snapshot of a cluster with tenants.
	HasTenantRoles bool
	// HidesAuthChanges is true for an etcd 3.4 with authentication on. It has no call that shows a change of its users.
	HidesAuthChanges bool
	// Proxy is true for etcd's gRPC proxy.
	Proxy bool
	// WantsCertificate is true if the source has asked for the follower's client certificate.
	// OnlyCertificates is true if it also has authentication off.
	WantsCertificate, OnlyCertificates bool
}

// SourceStream is a watch of all keys.
type SourceStream interface {
	// Next returns all that has arrived, or the zero value after the timeout. An error ends the stream.
	Next(t *background.Task, timeout time.Duration) (SourceChanges, error)
	// RequestProgress asks a Hawser source to advance Through over revisions that have no events. Any
	// task may call it, and it does not block.
	RequestProgress()
	Close()
}

// SourceChanges are consecutive events of a stream.
type SourceChanges struct {
	Events []*mvccpb.Event
	// Through is the last complete revision. Events above it begin or continue one revision.
	Through int64
}
