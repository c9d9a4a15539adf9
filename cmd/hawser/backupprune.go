package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/backup/archive"
)

// prunedJSON is the output of `backup prune -o json`.
type prunedJSON struct {
	Removed []string `json:"removed"`
}

func (a *app) backupPruneCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "prune LOCATION", Short: "Remove the backups that are older than a retention period", Args: cobra.ExactArgs(1)}
	var format outputFormat
	format.addFlag(cmd)
	retention := new(time.Duration)
	durationVar(cmd.Flags(), retention, "retention", 0, "how far back a restore must be able to reach (required)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !cmd.Flags().Changed("retention") || *retention < 0 {
			return failf(exitUsage, "give --retention, such as 168h or 7d; 0s keeps only the newest backup")
		}
		removed, err := a.pruneBackups(cmd.Context(), args[0], time.Now().Add(-*retention))
		err = withBackupExitCode(err)
		switch {
		case err != nil && len(removed) == 0:
			return unchangedIfInterrupted(err)
		case format == outputJSON:
			return errors.Join(err, writeJSON(a.stdout, prunedJSON{append([]string{}, removed...)}))
		}
		text := ""
		for _, id := range removed {
			text += "Removed backup " + id + "\n"
		}
		if text == "" {
			text = "No backup has expired\n"
		}
		_, failed := fmt.Fprint(a.stdout, text)
		return errors.Join(err, failed)
	}
	return cmd
}

func (a *app) pruneBackups(ctx context.Context, url string, before time.Time) ([]string, error) {
	store, err := a.openBackupStore(ctx, url)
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
	return dir.Prune(before, "")
}
