package node

import (
	"context"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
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
		source.LocalPin = c.pinForScan
	}
	return source
}

// pinForScan is a local pin that does not fill the block cache.
func (c *Core) pinForScan(rev, compacted int64, pieces []rangepb.Piece) (mvcc.PinnedVersions, error) {
	pinned, err := c.Ranges.PinVersions(rev, compacted, pieces)
	if err != nil {
		return nil, err
	}
	return scanningPin{pinned, c.engine.BeginScan()}, nil
}

type scanningPin struct {
	mvcc.PinnedVersions
	endScan func()
}

func (p scanningPin) Close() error {
	defer p.endScan()
	return p.PinnedVersions.Close()
}
