package testcluster

import (
	"context"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/cmd/node"
)

// Restore makes the data directory of the member that cfg describes from a snapshot file.
func Restore(ctx context.Context, path string, cfg node.RestoreConfig) (datadir.Restored, error) {
	target, err := cfg.Target()
	if err != nil {
		return datadir.Restored{}, err
	}
	return datadir.Restore(ctx, path, target)
}

// RestoreBackup is Restore from a backup.
func RestoreBackup(ctx context.Context, point *archive.Point, cfg node.RestoreConfig) (datadir.Restored, error) {
	target, err := cfg.Target()
	if err != nil {
		return datadir.Restored{}, err
	}
	return datadir.RestoreBackup(ctx, point, target)
}
