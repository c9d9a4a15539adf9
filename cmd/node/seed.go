package node

import (
	"context"
	"fmt"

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
func seederOf(n *process) seeder {
	if n.cfg.Backups.RestoreFrom == "" {
		return nil
	}
	return backupSeeder{n}
}

// backupSeeder is --restore-from.
type backupSeeder struct{ n *process }

func (s backupSeeder) Choose(ctx context.Context) ([]byte, error) {
	seed, err := seedOf(s.n).Choose(ctx)
	return seed, ofRestoreFrom(err)
}

func (s backupSeeder) Restore(ctx context.Context, seed []byte, founder datadir.Founder) error {
	return ofRestoreFrom(seedOf(s.n).Restore(ctx, seed, seedTarget(s.n, founder), nil))
}

func ofRestoreFrom(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("--restore-from: %w", err)
}
