package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/risk"
)

// backupCreate is `backup create`. As an online.Observer, it prints what happens.
type backupCreate struct {
	env
	opts                       online.Options
	recipients, recipientFiles []string

	// printed is true once there was a result.
	printed bool
	// Progress was last printed, or the file was begun, at shownAt. The file then had shownBytes.
	shownAt    time.Time
	shownBytes int64
}

func backupCreateCommand(a *app) *cobra.Command {
	c := &backupCreate{}
	cmd := &cobra.Command{Use: "create LOCATION", Short: "Write a full backup, or add the changes since the last run", Args: cobra.ExactArgs(1), RunE: c.run}
	c.env = a.newEnv(cmd)
	flags := cmd.Flags()
	flags.BoolVar(&c.opts.Follow, "follow", false, "keep adding changes until SIGINT or SIGTERM")
	durationVar(flags, &c.opts.Interval, "interval", 10*time.Second, "pause between two reads of the changes")
	flags.BoolVar(&c.opts.Full, "full", false, "start a new full backup")
	durationVar(flags, &c.opts.FullInterval, "full-interval", 0, "start a new full backup when the last one is this old (default: never)")
	durationVar(flags, &c.opts.Retention, "retention", 0, "remove the backups that a restore within this period does not need (default: keep all)")
	flags.StringArrayVar(&c.recipients, "recipient", nil, "encrypt to this age public key; may be repeated (default at backup-url: backup-recipients)")
	flags.StringArrayVar(&c.recipientFiles, "recipients-file", nil, "encrypt to the age public keys in this file; may be repeated")
	flags.BoolVar(&c.opts.TakeOver, string(risk.TakeOver), false, "make this cluster's backups the ones that a restore takes, although the location has another cluster's")
	flags.BoolVar(&c.opts.AllowPlaintext, string(risk.AllowPlaintext), false, "accept a backup that is not encrypted, although the location's newest one is")
	return cmd
}

func (c *backupCreate) run(cmd *cobra.Command, args []string) (err error) {
	opts := c.opts
	if opts.Interval <= 0 || opts.FullInterval < 0 {
		return failf(exitUsage, "--interval must be above zero, and --full-interval must not be negative")
	} else if opts.Retention < 0 {
		return failf(exitUsage, "--retention must not be negative")
	}
	if opts.Recipients, err = readRecipients(c.recipients, c.recipientFiles); err != nil {
		return err
	}
	defer holdBallast(c.environ)()
	opts.Dial, opts.Observer, opts.Open = c.conn.dialForBackup, c, openBackupStore
	defer c.writingFiles()()
	err = online.Create(cmd.Context(), args[0], opts)
	if errors.Is(err, context.Canceled) {
		return fmt.Errorf("%w; the unfinished file was removed", errInterrupted)
	}
	return c.conn.explainBackup(err)
}

// dialForBackup makes a new connection, for a command that may outlive a server.
func (c *connection) dialForBackup(ctx context.Context) (online.Cluster, error) {
	if c.isOpen {
		c.leave()
	}
	srv, err := c.open(ctx)
	if exitCodeIs(err, exitNoAnswer) {
		err = unreachableError{err}
	}
	if err != nil {
		return online.Cluster{}, err
	}
	return online.Cluster{Conn: srv.conn, Timeout: srv.timeout, OfTenant: srv.ofTenant}, nil
}

// explainBackup gives an error of the server or of a backup its exit code.
func (c *connection) explainBackup(err error) error {
	if _, fromServer := status.FromError(err); fromServer && c.srv != nil {
		return c.srv.explain(err)
	}
	return withBackupExitCode(err)
}

// unreachableError is online.ErrUnreachable with the text and exit code of another error.
type unreachableError struct{ error }

func (e unreachableError) Unwrap() []error { return []error{e.error, online.ErrUnreachable} }

func (c *backupCreate) StartingFull(why string) {
	fmt.Fprintf(c.stderr, "Starting a full backup: %s.\n", config.PlainText(why))
}

func (c *backupCreate) Retrying(err error) {
	fmt.Fprintf(c.stderr, "Warning: %s; trying again.\n", config.PlainText(status.Convert(err).Message()))
}

func (c *backupCreate) Pruned(removed []string, err error) {
	for _, id := range removed {
		fmt.Fprintf(c.stderr, "Removed the expired backup %s.\n", id)
	}
	if err != nil {
		fmt.Fprintf(c.stderr, "Warning: cannot remove expired backups: %s.\n", config.PlainText(err.Error()))
	}
}

func (c *backupCreate) Progress(versions, bytes int64) {
	if versions == 0 {
		c.shownAt, c.shownBytes = time.Now(), 0
	} else if bytes > c.shownBytes && time.Since(c.shownAt) >= 2*time.Second {
		c.shownAt, c.shownBytes = time.Now(), bytes
		fmt.Fprintf(c.stderr, "Copied %d versions, %s\n", versions, humanize.Bytes(uint64(bytes)))
	}
}

func (c *backupCreate) Wrote(f *archive.File, reason online.Reason) {
	kind := "incremental"
	if reason != "" {
		kind = "full"
	}
	c.print(f, kind, reason, fmt.Sprintf("Wrote %s backup %s up to revision %d (versions: %d, bytes: %d)", kind, f.Name(), f.Revision, f.Versions, f.Size))
}

func (c *backupCreate) Unchanged(f *archive.File) {
	if !c.printed {
		c.print(f, "unchanged", "", fmt.Sprintf("Backup %s is up to date at revision %d", f.Backup, f.Revision))
	}
}

// print reports a file, in JSON on one line. kind is "full", "incremental" or, for an existing file, "unchanged".
func (c *backupCreate) print(f *archive.File, kind string, reason online.Reason, text string) {
	c.printed = true
	c.out.line("%s", text)
	c.out.jsonLine(append(object{{"kind", kind}}.withNonZero("reason", reason), object{
		{"backup", f.Backup}, {"file", f.Name()}, {"cluster_id", f.ClusterID},
		{"revision", f.Revision}, {"time", timeText(f.Time)}, {"versions", f.Versions}, {"bytes", f.Size},
	}...))
}
