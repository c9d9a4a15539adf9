package node

import (
	"context"

	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// clusterVersion implements admin.ClusterVersion.
type clusterVersion struct {
	*membership.Version
	client *client.Client
}

func (v clusterVersion) Raise(ctx context.Context) (*placementpb.UpgradeResult, error) {
	return ask(ctx, v.client.Upgrade)
}
