package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/risk"
)

func (a *app) backupCreateCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "create LOCATION",
		Short: "Write a full backup, or add the changes since the last run",
		Args:  cobra.ExactArgs(1),
	}
	conn := &connection{environ: a.environ}
	conn.addFlags(cmd)
	var opts online.Options
	var format outputFormat
	format.addFlag(cmd)
	flags := cmd.Flags()
	flags.BoolVar(&opts.Follow, "follow", false, "keep adding changes until SIGINT or SIGTERM")
	durationVar(flags, &opts.Interval, "interval", 10*time.Second, "pause between two reads of the changes")
	flags.BoolVar(&opts.Full, "full", false, "start a new full backup")
	durationVar(flags, &opts.FullInterval, "full-interval", 0, "start a new full backup when the last one is this old (default: never)")
	durationVar(flags, &opts.Retention, "retention", 0, "remove the backups that a restore within this period does not need (default: keep all)")
	recipients := flags.StringArray("recipient", nil, "encrypt to this age public key; may be repeated (default at backup-url: backup-recipients)")
	recipientFiles := flags.StringArray("recipients-file", nil, "encrypt to the age public keys in this file; may be repeated")
	flags.BoolVar(&opts.TakeOver, string(risk.TakeOver), false, "make this cluster's backups the ones that a restore takes, although the location has another cluster's")
	flags.BoolVar(&opts.AllowPlaintext, string(risk.AllowPlaintext), false, "accept a backup that is not encrypted, although the location's newest one is")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if opts.Interval <= 0 || opts.FullInterval < 0 {
			return failf(exitUsage, "--interval must be above zero, and --full-interval must not be negative")
		} else if opts.Retention < 0 {
			return failf(exitUsage, "--retention must not be negative")
		}
		if opts.Recipients, err = readRecipients(*recipients, *recipientFiles); err != nil {
			return err
		}
		defer holdBallast(a.environ)()
		dialer := &backupDialer{conn: conn}
		defer dialer.close()
		report := &backupReport{stdout: a.stdout, stderr: a.stderr, format: format}
		opts.Dial, opts.Observer, opts.Open, opts.Pruned = dialer.dial, report, a.openBackupStore, report.pruned
		defer a.writingFiles()()
		err = online.Create(cmd.Context(), args[0], opts)
		if errors.Is(err, context.Canceled) {
			return fmt.Errorf("%w; the unfinished file was removed", errInterrupted)
		}
		return errors.Join(dialer.explain(err), report.err)
	}
	return cmd
}

// backupDialer holds the connection of a command that may outlive a server.
type backupDialer struct {
	conn *connection
	// server is the last one that was opened.
	server *admin
}

// dial tries the endpoint that was used last at the end: it may answer without having a quorum.
func (d *backupDialer) dial(ctx context.Context) (online.Cluster, error) {
	if d.close(); d.server != nil {
		if i := slices.Index(d.conn.endpoints, d.server.endpoint); i >= 0 {
			d.conn.endpoints = append(slices.Delete(d.conn.endpoints, i, i+1), d.server.endpoint)
		}
		d.conn.flags.Lookup("endpoints").Changed = true // The environment must not add its list again.
	}
	server, err := d.conn.open(ctx)
	if exit := new(exitError); errors.As(err, &exit) && exit.code == exitNoAnswer {
		err = unreachableError{exit}
	}
	if err != nil {
		return online.Cluster{}, err
	}
	d.server = server
	return online.Cluster{Conn: server.conn, Timeout: server.timeout, OfTenant: server.ofTenant}, nil
}

func (d *backupDialer) close() {
	if d.server != nil {
		closeQuietly(d.server.conn)
	}
}

// explain gives an error of the server or of the backup its exit code.
func (d *backupDialer) explain(err error) error {
	if _, fromServer := status.FromError(err); fromServer && d.server != nil {
		return d.server.explain(err)
	}
	return withBackupExitCode(err)
}

// unreachableError is online.ErrUnreachable with the text and exit code of another error.
type unreachableError struct{ error }

func (e unreachableError) Unwrap() []error { return []error{e.error, online.ErrUnreachable} }

// backupFileJSON is one line of `backup create -o json`.
type backupFileJSON struct {
	// Kind is "full", "incremental" or "unchanged". The last describes an existing file.
	Kind      string        `json:"kind"`
	Reason    online.Reason `json:"reason,omitempty"`
	Backup    string        `json:"backup"`
	File      string        `json:"file"`
	ClusterID uint64        `json:"cluster_id"`
	Revision  int64         `json:"revision"`
	Time      string        `json:"time"`
	Versions  int64         `json:"versions"`
	Bytes     int64         `json:"bytes"`
}

// backupReport prints what `backup create` does.
type backupReport struct {
	stdout, stderr io.Writer
	format         outputFormat
	// printed is true once there was a result. err is the last failure to print one.
	printed bool
	err     error
	// Progress was last printed, or the file was begun, at shownAt. The file then had shownBytes.
	shownAt    time.Time
	shownBytes int64
}

func (r *backupReport) StartingFull(why string) {
	fmt.Fprintf(r.stderr, "Starting a full backup: %s.\n", config.PlainText(why))
}

func (r *backupReport) Retrying(err error) {
	fmt.Fprintf(r.stderr, "Warning: %s; trying again.\n", config.PlainText(status.Convert(err).Message()))
}

func (r *backupReport) pruned(removed []string, err error) {
	for _, id := range removed {
		fmt.Fprintf(r.stderr, "Removed the expired backup %s.\n", id)
	}
	if err != nil {
		fmt.Fprintf(r.stderr, "Warning: cannot remove expired backups: %s.\n", config.PlainText(err.Error()))
	}
}

func (r *backupReport) Progress(versions, bytes int64) {
	if versions == 0 {
		r.shownAt, r.shownBytes = time.Now(), 0
	} else if bytes > r.shownBytes && time.Since(r.shownAt) >= 2*time.Second {
		r.shownAt, r.shownBytes = time.Now(), bytes
		fmt.Fprintf(r.stderr, "Copied %d versions, %s\n", versions, humanize.Bytes(uint64(bytes)))
	}
}

func (r *backupReport) Wrote(f *archive.File, reason online.Reason) {
	kind := "incremental"
	if reason != "" {
		kind = "full"
	}
	r.print(f, kind, reason, fmt.Sprintf("Wrote %s backup %s up to revision %d (versions: %d, bytes: %d)", kind, f.Name(), f.Revision, f.Versions, f.Size))
}

func (r *backupReport) Unchanged(f *archive.File) {
	if !r.printed {
		r.print(f, "unchanged", "", fmt.Sprintf("Backup %s is up to date at revision %d", f.Backup, f.Revision))
	}
}

func (r *backupReport) print(f *archive.File, kind string, reason online.Reason, text string) {
	if r.printed = true; r.format != outputJSON {
		_, r.err = fmt.Fprintln(r.stdout, text)
		return
	}
	r.err = json.NewEncoder(r.stdout).Encode(backupFileJSON{
		Kind: kind, Reason: reason, Backup: f.Backup, File: f.Name(), ClusterID: f.ClusterID,
		Revision: f.Revision, Time: timeText(f.Time), Versions: f.Versions, Bytes: f.Size,
	})
}
