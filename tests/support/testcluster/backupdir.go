package testcluster

import (
	"context"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
)

// ListBackups returns the catalog of a directory.
func ListBackups(dir string) (*archive.Catalog, error) {
	store, err := archive.OpenDirectory(context.Background(), dir)
	if err != nil {
		return nil, err
	}
	return archive.Location{Store: store}.List()
}

// LockBackups locks a directory of backups for writing, and creates it if needed.
func LockBackups(dir string) (*archive.Dir, error) {
	store, err := archive.OpenDirectory(context.Background(), dir)
	if err != nil {
		return nil, err
	}
	return archive.Location{Store: store}.Lock()
}

// RestorePrefix is online.RestorePrefix for an operator who looks at nothing, and accepts no risk when asked.
func RestorePrefix(ctx context.Context, c online.Cluster, p *archive.Point, opts online.PrefixOptions) (online.PrefixCounts, error) {
	done, err := online.RestorePrefix(ctx, c, p, opts, absentOperator{})
	return done.PrefixCounts, err
}

type absentOperator struct{}

func (absentOperator) Progress(backup.Stage, float64) {}
func (absentOperator) Warn(string)                    {}

func (absentOperator) Review(_ context.Context, _ *online.Rewrite, refusal error) error {
	return refusal
}
