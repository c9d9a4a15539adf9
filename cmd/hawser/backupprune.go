package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/backup/archive"
)

// backupPrune is `backup prune`.
type backupPrune struct {
	*app
	retention time.Duration
}

func backupPruneCommand(a *app) *cobra.Command {
	c := &backupPrune{app: a}
	cmd := &cobra.Command{Use: "prune LOCATION", Short: "Remove the backups that are older than a retention period", Args: cobra.ExactArgs(1), RunE: c.run}
	durationVar(cmd.Flags(), &c.retention, "retention", 0, "how far back a restore must be able to reach (required)")
	return cmd
}

func (c *backupPrune) run(cmd *cobra.Command, args []string) error {
	if !cmd.Flags().Changed("retention") || c.retention < 0 {
		return failf(exitUsage, "give --retention, such as 168h or 7d; 0s keeps only the newest backup")
	}
	removed, err := c.prune(cmd.Context(), args[0])
	if err = withBackupExitCode(err); err != nil && len(removed) == 0 {
		return unchangedIfInterrupted(err)
	}
	c.out.json(object{{"removed", notNil(removed)}})
	for _, id := range removed {
		c.out.line("Removed backup %s", id)
	}
	if len(removed) == 0 {
		c.out.line("No backup has expired")
	}
	return err
}

func (c *backupPrune) prune(ctx context.Context, url string) ([]string, error) {
	store, err := openBackupStore(ctx, url)
	if err != nil {
		return nil, err
	}
	// Lock would create a misspelled directory.
	if objects, err := store.List(""); err != nil {
		return nil, err
	} else if len(objects) == 0 {
		return nil, fmt.Errorf("%w in %s", archive.ErrNotCovered, store)
	}
	defer c.writingFiles()()
	dir, err := archive.Location{Store: store}.Lock()
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	now := time.Now()
	return dir.Prune(now.Add(-c.retention), now, "")
}
