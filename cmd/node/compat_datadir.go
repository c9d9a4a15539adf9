package node

import (
	"context"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/recovery"
)

// This file keeps the released names of what is in backup/datadir.

// Restored is the comparable part of datadir.Restored.
type Restored struct {
	ClusterID, NodeID  uint64
	Revision           int64
	Ranges, Leases     int
	Keys, UnleasedKeys int64
}

func restored(r datadir.Restored, err error) (Restored, error) {
	return Restored{r.ClusterID, r.NodeID, r.Revision, r.Ranges, r.Leases, r.Keys, r.UnleasedKeys}, err
}

// ErrDataDirNotEmpty is datadir.ErrNotEmpty.
var ErrDataDirNotEmpty = datadir.ErrNotEmpty

// HasData is datadir.HasData.
func HasData(dir string) bool { return datadir.HasData(dir) }

// Restore is datadir.Restore for the member that cfg describes.
func Restore(ctx context.Context, path string, cfg RestoreConfig) (Restored, error) {
	target, err := cfg.Target()
	if err != nil {
		return Restored{}, err
	}
	return restored(datadir.Restore(ctx, path, target))
}

// RestoreBackup is datadir.RestoreBackup for the member that cfg describes.
func RestoreBackup(ctx context.Context, point *archive.Point, cfg RestoreConfig) (Restored, error) {
	target, err := cfg.Target()
	if err != nil {
		return Restored{}, err
	}
	return restored(datadir.RestoreBackup(ctx, point, target))
}

// Recovery is datadir.Recovery with an Apply that takes flags.
type Recovery datadir.Recovery

// PlanRecovery is datadir.PlanRecovery.
func PlanRecovery(ctx context.Context, dirs []string, opts recovery.Options) (*Recovery, error) {
	r, err := datadir.PlanRecovery(ctx, dirs, opts)
	return (*Recovery)(r), err
}

// Close unlocks the directories.
func (r *Recovery) Close() error { return (*datadir.Recovery)(r).Close() }

// Apply creates the data directory of the member that cfg describes.
func (r *Recovery) Apply(ctx context.Context, cfg RestoreConfig) (Restored, error) {
	target, err := cfg.Target()
	if err != nil {
		return Restored{}, err
	}
	return restored((*datadir.Recovery)(r).Apply(ctx, target))
}
