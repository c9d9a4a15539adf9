// Package upstream has what a followed cluster tells about itself and its changes. Both the follower and the
// proxy's relay of a moving tenant's watchers read it.
package upstream

import (
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// Identity describes a source.
type Identity struct {
	ClusterID uint64
	Version   string
	Hawser    bool
	// Host, unless 0, is the cluster of which the source is a tenant (R20). ClusterID is then the tenant's own.
	Host uint64
	// Status is the source's own. It is nil for etcd, and for a Hawser that cannot be fenced.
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

// Stream is a watch of all keys.
type Stream interface {
	// Next returns all that has arrived, or the zero value after the timeout. An error ends the stream.
	Next(t *background.Task, timeout time.Duration) (Changes, error)
	// RequestProgress asks a Hawser source to advance Through over revisions that have no events. Any
	// task may call it, and it does not block.
	RequestProgress()
	Close()
}

// Changes are consecutive events of a stream.
type Changes struct {
	Events []*mvccpb.Event
	// Through is the last complete revision. Events above it begin or continue one revision.
	Through int64
}
