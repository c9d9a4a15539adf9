package node

import (
	"context"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy"
)

var _ proxy.BackupStorage = (*Core)(nil)

// BackupSource implements proxy.BackupStorage.
func (c *Core) BackupSource() proxy.BackupSource {
	source := proxy.BackupSource{
		Keyspace: c.Cluster.Keyspace,
		Auth: func(ctx context.Context) (*placementpb.AuthSnapshot, error) {
			state, err := c.currentAuth(ctx)
			if err != nil {
				return nil, err
			}
			return state.Snapshot(), nil
		},
	}
	if !c.diskless() {
		source.LocalPin = c.Ranges.PinVersions
	}
	return source
}
