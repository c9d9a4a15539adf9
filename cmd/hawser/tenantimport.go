package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/backup/scratch"
	"github.com/hawser-kv/hawser/backup/tenantimport"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/risk"
)

const jumpWarning = `Warning: The cluster's revision jumps by up to %d. Take a backup now, and let any standbys catch up.
If you choose a --bump-revision for a restore, recovery or forced promotion from before the jump, add that number to it.
`

// tenantImport holds the flags of `tenant import`.
type tenantImport struct {
	*tenantCommands
	stderr  io.Writer
	path    string
	abandon bool
	jump    bool
	opts    backup.RestoreOptions
}

func (a *app) tenantImportCommand(t *tenantCommands) *cobra.Command {
	i := &tenantImport{tenantCommands: t, stderr: a.stderr}
	cmd := &cobra.Command{
		Use:   "import NAME",
		Short: "Fill an empty tenant from a snapshot",
		Long: `Make the keys and leases of a snapshot of etcd, or of a tenant, those of an empty tenant. Its users are
rejected meanwhile, and then see all of the snapshot or nothing. If the command is interrupted, run it
again, or with --abandon.`,
		Example: "  hawser tenant import team-a --snapshot etcd.db",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if i.abandon == (i.path != "") {
				return failf(exitUsage, "give either --snapshot or --abandon")
			}
			return unchangedIfInterrupted(i.run(cmd.Context(), args[0]))
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&i.path, "snapshot", "", "file that 'etcdctl snapshot save' has written")
	flags.BoolVar(&i.abandon, "abandon", false, "remove what an interrupted import has written, and open the tenant")
	flags.Uint64Var(&i.opts.BumpRevision, "bump-revision", 0, "most revisions that the source may have written after the snapshot")
	flags.BoolVar(&i.opts.SkipHashCheck, "skip-hash-check", false, "accept a copy of etcd's member/snap/db, which has no checksum")
	flags.BoolVar(&i.opts.SkipVersionCheck, "skip-version-check", false, "accept a newer storage version of etcd 3")
	addCorruptionFlag(cmd, &i.opts.AllowCorruptData)
	flags.BoolVar(&t.exposed, string(risk.AllowExposedKeys), false, "accept that the tenant's users read keys which the source kept from them")
	flags.BoolVar(&i.jump, string(risk.AllowRevisionJump), false, "accept that the cluster's revision jumps by more than 100 million")
	return cmd
}

func (i *tenantImport) run(ctx context.Context, name string) error {
	target := func(srv *admin) tenantimport.Target {
		return tenantimport.Target{Tenant: name, Conn: srv.conn, Timeout: srv.timeout, AllowExposedKeys: i.exposed, AllowRevisionJump: i.jump}
	}
	if i.abandon {
		return i.show(ctx, name, func(srv *admin) error { return srv.explain(target(srv).Abandon(ctx)) })
	}
	srv, err := i.open(ctx, name)
	if err != nil {
		return err
	}
	defer closeQuietly(srv.conn)
	source, err := i.read(ctx)
	if status.Code(err) == codes.FailedPrecondition {
		return srv.explain(err)
	} else if err != nil {
		return fmt.Errorf("--snapshot: %w", err)
	}
	defer source.Close()
	for _, warning := range source.Warnings {
		fmt.Fprintln(i.stderr, "Warning:", config.PlainText(warning))
	}
	to, bar := target(srv), newStageMeter(i.stderr)
	to.Progress = func(keys int64) { bar.update(backup.Loading, float64(keys)/float64(source.Keys)) }
	var jump int64
	to.Jumped = func(revisions int64) { jump = revisions }
	revision, err := to.Import(ctx, source)
	bar.end(err == nil)
	if jump > 0 {
		fmt.Fprintf(i.stderr, jumpWarning, jump)
	}
	explain := srv.explain
	if ctx.Err() != nil {
		explain = func(error) error { return errInterrupted }
	}
	switch unsettled := new(tenantimport.UnsettledError); {
	case errors.As(err, &unsettled):
		return fmt.Errorf("%w; if `hawser tenant list` shows the tenant as being imported, run the command again, or with --abandon", explain(unsettled.Cause))
	case err != nil:
		return fmt.Errorf("nothing was imported: %w", explain(err))
	case i.format == outputJSON:
		return writeJSON(i.stdout, map[string]any{"name": name, "keys": source.Keys, "leases": len(source.Leases), "revision": revision})
	}
	_, err = fmt.Fprintf(i.stdout, "Imported the snapshot into tenant %s (keys: %d, leases: %d, revision: %d)\n", name, source.Keys, len(source.Leases), revision)
	return err
}

func (i *tenantImport) read(ctx context.Context) (*tenantimport.Source, error) {
	info, err := os.Stat(i.path)
	if err != nil {
		return nil, err
	} else if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%q is not a regular file", i.path)
	}
	file, err := os.Open(i.path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	reader, err := etcdfile.ReadOptions{SkipVersionCheck: i.opts.SkipVersionCheck}.NewReader(file, info.Size())
	if err != nil {
		return nil, err
	}
	return tenantimport.Read(ctx, reader, scratch.Temporary(filepath.Dir(i.path), "."), i.opts)
}
