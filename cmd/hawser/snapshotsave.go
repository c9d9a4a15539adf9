package main

import (
	"context"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/backup/export"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/scratch"
)

func snapshotSaveCommand(a *app) *cobra.Command {
	var accepted risk.Consent
	cmd := &cobra.Command{
		Use:   "save FILE",
		Short: "Take a snapshot, with flags that accept its risks",
		Long: "This writes the same file as 'etcdctl snapshot save'. Use it if the server refuses that, as it may without a quorum. " +
			"If the server lacks the disk space, this command builds the file itself.",
		Args: cobra.ExactArgs(1),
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
		err = saveSnapshot(cmd.Context(), online.Cluster{Conn: srv.conn, Timeout: srv.timeout, OfTenant: srv.ofTenant}, accepted, args[0])
		if err == nil {
			e.out.line("Snapshot saved at %s", config.PlainText(args[0]))
		}
		return unchangedIfInterrupted(e.conn.explainBackup(err))
	}
	return cmd
}

// saveSnapshot replaces the file at path only with a snapshot that is verified and durable.
func saveSnapshot(ctx context.Context, cluster online.Cluster, accepted risk.Consent, path string) error {
	return replaceFile(path, func(part *os.File) error {
		if err := writeSnapshot(ctx, cluster, accepted, part); err != nil {
			return err
		}
		snapshot, err := etcdfile.ReadOptions{SkipVersionCheck: true}.ReadFile(part)
		if err != nil {
			return err
		}
		return snapshot.VerifyChecksum(func(int) error { return ctx.Err() })
	})
}

// writeSnapshot has the server build the snapshot or, if that lacks the space, builds it beside the file.
// A tenant's user cannot do that, because only the server knows the TTLs of the leases that root has given its keys.
func writeSnapshot(ctx context.Context, cluster online.Cluster, accepted risk.Consent, file *os.File) error {
	_, refusal := cluster.DownloadSnapshot(export.WithConsent(ctx, accepted), file)
	if status.Code(refusal) != codes.ResourceExhausted || cluster.OfTenant {
		return refusal
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	if err := file.Truncate(0); err != nil {
		return err
	}
	source, _, err := cluster.Open(ctx)
	if err != nil {
		return err
	}
	return online.BuildSnapshot(ctx, source, scratch.Space{Dir: filepath.Dir(file.Name())}, accepted.AllowExposedKeys, file)
}
