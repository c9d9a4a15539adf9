package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/backup/archive"
)

func backupPruneCommand(a *app) *cobra.Command {
	var retention time.Duration
	cmd := &cobra.Command{Use: "prune LOCATION", Short: "Remove the backups that are older than a retention period", Args: cobra.ExactArgs(1)}
	durationVar(cmd.Flags(), &retention, "retention", 0, "how far back a restore must be able to reach (required)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !cmd.Flags().Changed("retention") || retention < 0 {
			return failf(exitUsage, "give --retention, such as 168h or 7d; 0s keeps only the newest backup")
		}
		removed, err := a.pruneBackups(cmd.Context(), args[0], retention)
		if err = withBackupExitCode(err); err != nil && len(removed) == 0 {
			return unchangedIfInterrupted(err)
		}
		a.out.json(object{{"removed", notNil(removed)}})
		for _, id := range removed {
			a.out.line("Removed backup %s", id)
		}
		if len(removed) == 0 {
			a.out.line("No backup has expired")
		}
		return err
	}
	return cmd
}

func (a *app) pruneBackups(ctx context.Context, url string, retention time.Duration) ([]string, error) {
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
	defer a.writingFiles()()
	dir, err := archive.Location{Store: store}.Lock()
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	now := time.Now()
	return dir.Prune(now.Add(-retention), now, "")
}
