package node

import (
	"context"

	"github.com/hawser-kv/hawser/backup/datadir"
)

// seeder fills a cluster that is founded with --join from a backup.
type seeder interface {
	// Choose runs on one founder, and returns what names the backup. That is stored and sent to the
	// other founders, so it holds no credentials. If it is empty, the cluster starts empty.
	Choose(ctx context.Context) ([]byte, error)
	// Restore runs on every founder, and creates its data directory.
	Restore(ctx context.Context, seed []byte, founder datadir.Founder) error
}

// seederOf returns nil if new clusters start empty.
func seederOf(*process) seeder { return nil }
