package main

import (
	"context"
	"os"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/backup/export"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/risk"
)

func snapshotSaveCommand(a *app) *cobra.Command {
	var accepted risk.Consent
	cmd := &cobra.Command{
		Use:   "save FILE",
		Short: "Take a snapshot, with flags that accept its risks",
		Long:  "This writes the same file as 'etcdctl snapshot save'. Use it if the server refuses that, as it may without a quorum.",
		Args:  cobra.ExactArgs(1),
	}
	e := a.newEnv(cmd)
	addRecoveryFlags(cmd, &accepted)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if info, err := os.Stat(args[0]); err == nil && info.IsDir() {
			return failf(exitUsage, "%q is a directory; name the snapshot's file", args[0])
		}
		srv, err := e.connect(cmd.Context())
		if err != nil {
			return err
		}
		defer e.writingFiles()()
		err = saveSnapshot(export.WithConsent(cmd.Context(), accepted), online.Cluster{Conn: srv.conn}, args[0])
		if err == nil {
			e.out.line("Snapshot saved at %s", config.PlainText(args[0]))
		}
		return unchangedIfInterrupted(e.conn.explainBackup(err))
	}
	return cmd
}

// saveSnapshot replaces the file at path only with a snapshot that is verified and durable.
func saveSnapshot(ctx context.Context, cluster online.Cluster, path string) error {
	return replaceFile(path, func(part *os.File) error {
		if _, err := cluster.DownloadSnapshot(ctx, part); err != nil {
			return err
		}
		snapshot, err := etcdfile.ReadOptions{SkipVersionCheck: true}.ReadFile(part)
		if err != nil {
			return err
		}
		return snapshot.VerifyChecksum(func(int) error { return ctx.Err() })
	})
}
