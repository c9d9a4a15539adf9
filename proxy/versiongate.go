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

// downgradeError answers every action of etcd's Downgrade call with what is possible instead.
func downgradeError(v VersionGate) error {
	const prefix = "hawser: the Downgrade call is not supported: "
	if v == nil || v.Current() <= placementpb.Version1 || v.Current() < v.Supported() {
		return status.Error(codes.Unimplemented, prefix+"until the cluster version is raised, roll back by restarting one member "+
			"at a time with the earlier release; 'hawser upgrade status' shows which members can (see docs/upgrade.md)")
	}
	return status.Errorf(codes.Unimplemented, prefix+"the cluster version is %d and cannot be lowered, so releases that do not support it "+
		"can only run on data from before 'hawser upgrade finish' (see docs/upgrade.md)", v.Current())
}
