package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/bulk"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/backup/records"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	exporting backup.Stage = "exporting"
	// minMeteredExport is the number of keys below which an export is too quick for a progress bar.
	minMeteredExport = 50_000
)

// keyExport is `export`.
type keyExport struct {
	bulkCommand
	snapshot, backups string
	identityFiles     []string
	selector          archive.Selector
	restore           backup.RestoreOptions

	prefix []byte
	// path is empty for standard output.
	path string
}

// exportFunc writes the records of a source.
type exportFunc func(out io.Writer) (bulk.Exported, error)

func exportCommand(a *app) *cobra.Command {
	e := new(keyExport)
	cmd := &cobra.Command{
		Use:   "export [FILE]",
		Short: "Write keys as JSON Lines",
		Long: `Write the keys of one revision, in key order, to a file or to standard output. A FILE that ends in .gz or .zst is
compressed. The source is a running Hawser or etcd, a snapshot or a backup. 'hawser import' reads the result.`,
		Example: "  hawser export --prefix /users/ users.jsonl\n  hawser export --prefix /users/ --snapshot etcd.db | jq -r .key",
		Args:    cobra.MaximumNArgs(1),
	}
	flags := cmd.Flags()
	flags.Int64Var(&e.selector.Revision, "revision", 0, "revision of the cluster or the backups (default: the newest)")
	flags.StringVar(&e.snapshot, "snapshot", "", "read this file of 'etcdctl snapshot save', and no cluster")
	flags.BoolVar(&e.restore.SkipHashCheck, "skip-hash-check", false, "accept a copy of etcd's member/snap/db, which has no checksum")
	addCorruptionFlag(cmd, &e.restore.AllowCorruptData)
	flags.StringVar(&e.backups, "backups", "", "read the backups in this directory or at this s3:// URL, and no cluster")
	flags.StringVar(&e.selector.Backup, "backup", "", "consider only the backup with this ID, or with this file")
	addIdentityFlag(cmd, &e.identityFiles)
	e.addFlags(a, cmd, "export the keys with this prefix (default: all keys)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 && args[0] != "-" && args[0] != "/dev/stdout" {
			e.path = args[0]
		}
		if err := e.parse(flags); err != nil {
			return failf(exitUsage, "%w", err)
		}
		err := e.run(cmd.Context())
		e.bar.end(false)
		return e.explain(cmd.Context(), err)
	}
	return cmd
}

func (e *keyExport) parse(flags *pflag.FlagSet) (err error) {
	target, _ := os.Stat(e.path) // It need not exist.
	snapshot, _ := os.Stat(e.snapshot)
	switch {
	case flags.Changed("snapshot") && e.snapshot == "", flags.Changed("backups") && e.backups == "":
		return errors.New("--snapshot and --backups must not be empty")
	case e.snapshot != "" && (e.backups != "" || flags.Changed("revision")):
		return errors.New("--snapshot exports the snapshot's last revision, so leave out --backups and --revision")
	case (e.snapshot != "" || e.backups != "") && flags.Changed("endpoints"):
		return errors.New("give only one of --endpoints, --snapshot and --backups")
	case e.backups == "" && (flags.Changed("backup") || flags.Changed("identity-file")):
		return errors.New("--backup and --identity-file need --backups LOCATION")
	case flags.Changed("revision") && e.selector.Revision < 1:
		return errors.New("--revision must be above zero")
	case e.path == "" && e.out.isJSON():
		return errors.New("--output describes the summary, so it needs a FILE for the records")
	case target != nil && target.IsDir():
		return fmt.Errorf("%q is a directory; name a file", e.path)
	case os.SameFile(target, snapshot):
		return errors.New("the export would replace its snapshot; name another file")
	}
	e.prefix, err = e.decodeKey(e.prefixText)
	return err
}

func (e *keyExport) run(ctx context.Context) error {
	space := scratch.Temporary(filepath.Dir(e.path), ".")
	if e.snapshot == "" && e.backups == "" {
		cluster, err := e.dial(ctx)
		if err != nil {
			return err
		}
		opts := bulk.ExportOptions{Prefix: e.prefix, Revision: e.selector.Revision, Space: space, Progress: func(keys, total int64) {
			if total >= minMeteredExport {
				e.show(exporting, float64(keys)/float64(total))
			}
		}}
		return e.write(func(out io.Writer) (bulk.Exported, error) { return cluster.Export(ctx, opts, out) })
	}
	e.restore.Progress = func(stage backup.Stage, fraction float64) {
		if stage == backup.Loading {
			stage = exporting
		}
		e.show(stage, fraction)
	}
	read := e.readBackup
	if e.snapshot != "" {
		read = e.readSnapshot
	}
	saved, err := read(ctx, space)
	if err != nil {
		return err
	}
	defer saved.Close()
	return e.write(func(out io.Writer) (bulk.Exported, error) { return bulk.ExportSaved(ctx, saved, e.prefix, out) })
}

// show advances the meter, unless that would draw between the records.
func (e *keyExport) show(stage backup.Stage, fraction float64) {
	if e.path != "" || !isTerminal(e.stdout) {
		e.progress(stage)(fraction)
	}
}

func (e *keyExport) readSnapshot(ctx context.Context, space scratch.Space) (*backup.Restore, error) {
	file, err := os.Open(e.snapshot)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	reader, err := etcdfile.ReadOptions{}.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("--snapshot: %w", err)
	}
	return backup.NewRestore(ctx, reader, space, e.restore)
}

func (e *keyExport) readBackup(ctx context.Context, space scratch.Space) (*backup.Restore, error) {
	location, err := openBackups(ctx, e.backups, e.identityFiles)
	if err != nil {
		return nil, err
	}
	e.selector.Backup = archive.IDOf(withoutQuotes(e.selector.Backup))
	e.selector.Keys = backup.Keys(rangepb.PrefixSpan(e.prefix))
	point, err := location.Find(e.selector)
	if err != nil {
		return nil, err
	}
	return backup.NewPartialRestore(ctx, point, func(key []byte) bool { return bytes.HasPrefix(key, e.prefix) }, space, e.restore)
}

// write runs an export into the command's output, and prints its summary.
func (e *keyExport) write(export exportFunc) error {
	var done bulk.Exported
	err := e.withOutput(func(file io.Writer) error {
		return records.Compress(file, e.path, func(out io.Writer) (err error) {
			done, err = export(out)
			return err
		})
	})
	if err != nil {
		return err
	}
	e.bar.end(true)
	if done.Leased > 0 {
		warn(e.stderr, fmt.Sprintf("The export has no leases, so an import makes its leased keys (%d) permanent.", done.Leased))
	}
	summary := fmt.Sprintf("Exported %s at revision %d", risk.Amount(done.Keys, "key"), done.Revision)
	if e.path == "" {
		fmt.Fprintln(e.stderr, summary)
		return nil
	}
	e.out.json(object{{"keys", done.Keys}, {"leased", done.Leased}, {"revision", done.Revision}})
	e.out.line("%s to %s", summary, config.PlainText(e.path))
	return nil
}

// withOutput replaces a regular file only if write succeeds. It writes into a pipe or a device, and through a link.
func (e *keyExport) withOutput(write func(io.Writer) error) error {
	if e.path == "" {
		return write(e.stdout)
	}
	if info, err := os.Stat(e.path); err == nil && !info.Mode().IsRegular() {
		file, err := os.OpenFile(e.path, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		return errors.Join(write(file), file.Close())
	}
	path, err := filepath.EvalSymlinks(e.path)
	if err != nil {
		path = e.path // It does not exist yet.
	}
	defer e.writingFiles()()
	return replaceFile(path, func(part *os.File) error { return write(part) })
}
