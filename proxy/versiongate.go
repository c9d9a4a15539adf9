package proxy

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// VersionGate is the cluster version, which gates the formats that earlier releases cannot
// read. Safe for concurrent use.
type VersionGate interface {
	// Current returns the version as this node knows it, 0 if it does not know it yet.
	Current() placementpb.Version
	// Supported returns the highest version that this node supports.
	Supported() placementpb.Version
	// Incarnation is that of adminpb.ServerInfoResponse.
	Incarnation() uint64
	// Raise raises the cluster to Supported. Errors are *placementpb.UpgradeError and those
	// of the router.
	Raise(ctx context.Context) error
}

// incarnation returns the cluster's, or 0 if it has none or this node does not know it yet.
func (c *Config) incarnation() uint64 {
	if c.ClusterVersion == nil {
		return 0
	}
	return c.ClusterVersion.Incarnation()
}

// errDowngrade answers every action of etcd's Downgrade call with what is possible instead.
var errDowngrade = status.Error(codes.Unimplemented, "hawser: the Downgrade call is not supported: to roll back, restart one member "+
	"at a time with a release that supports the cluster version, which 'hawser upgrade status' shows (see docs/upgrade.md)")
