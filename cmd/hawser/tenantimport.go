package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/scratch"
)

const jumpWarning = `Warning: The cluster's revision jumps by up to %d. Take a backup now, and let any standbys catch up.
If you choose a --bump-revision for a restore, recovery or forced promotion from before the jump, add that number to it.
`

// tenantImport is `tenant import`.
type tenantImport struct {
	env
	path    string
	abandon bool
	target  online.ImportTarget
	opts    backup.RestoreOptions
}

func tenantImportCommand(e env) *cobra.Command {
	i := &tenantImport{env: e}
	cmd := &cobra.Command{
		Use:   "import NAME",
		Short: "Fill an empty tenant from a snapshot",
		Long: `Make the keys and leases of a snapshot of etcd, or of a tenant, those of an empty tenant. Its users are
rejected meanwhile, and then see all of the snapshot or nothing. If the command is interrupted, run it
again, or with --abandon.`,
		Example: "  hawser tenant import team-a --snapshot etcd.db",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return unchangedIfInterrupted(i.run(cmd.Context(), args))
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&i.path, "snapshot", "", "file that 'etcdctl snapshot save' has written")
	flags.BoolVar(&i.abandon, "abandon", false, "remove what an interrupted import has written, and open the tenant")
	flags.Uint64Var(&i.opts.BumpRevision, "bump-revision", 0, "most revisions that the source may have written after the snapshot")
	flags.BoolVar(&i.opts.SkipHashCheck, "skip-hash-check", false, "accept a copy of etcd's member/snap/db, which has no checksum")
	flags.BoolVar(&i.opts.SkipVersionCheck, "skip-version-check", false, "accept a newer storage version of etcd 3")
	addCorruptionFlag(cmd, &i.opts.AllowCorruptData)
	flags.BoolVar(&i.target.AllowExposedKeys, string(risk.AllowExposedKeys), false, "accept that the tenant's users read keys which the source kept from them")
	flags.BoolVar(&i.target.AllowRevisionJump, string(risk.AllowRevisionJump), false, "accept that the cluster's revision jumps by more than 100 million")
	return cmd
}

// run imports a snapshot, or abandons an import and shows the tenant.
func (i *tenantImport) run(ctx context.Context, args []string) error {
	if i.abandon == (i.path != "") {
		return failf(exitUsage, "give either --snapshot or --abandon")
	}
	srv, err := i.connect(ctx)
	if err != nil {
		return err
	}
	i.target.Tenant, i.target.Conn, i.target.Timeout = args[0], srv.conn, srv.timeout
	if !i.abandon {
		return i.load(ctx, srv)
	}
	if err := i.target.Abandon(ctx); err != nil {
		return srv.explain(err)
	}
	return i.showTenants(ctx, args[0])
}

// load imports the snapshot, and prints what it had.
func (i *tenantImport) load(ctx context.Context, srv *admin) error {
	source, err := i.read(ctx)
	if status.Code(err) == codes.FailedPrecondition {
		return srv.explain(err)
	} else if err != nil {
		return fmt.Errorf("--snapshot: %w", err)
	}
	defer source.Close()
	for _, warning := range source.Warnings {
		warn(i.stderr, warning)
	}
	bar := newStageMeter(i.stderr)
	done, err := i.target.Import(ctx, source, func(keys int64) { bar.update(backup.Loading, float64(keys)/float64(source.Keys)) })
	bar.end(err == nil)
	if done.Jump > 0 {
		fmt.Fprintf(i.stderr, jumpWarning, done.Jump)
	}
	explain := srv.explain
	if ctx.Err() != nil {
		explain = func(error) error { return errInterrupted }
	}
	switch {
	case done.Unsettled:
		return fmt.Errorf("%w; if `hawser tenant list` shows the tenant as being imported, run the command again, or with --abandon", explain(err))
	case err != nil:
		return fmt.Errorf("nothing was imported: %w", explain(err))
	}
	i.out.json(map[string]any{"name": i.target.Tenant, "keys": source.Keys, "leases": len(source.Leases), "revision": done.Revision})
	i.out.line("Imported the snapshot into tenant %s (keys: %d, leases: %d, revision: %d)", i.target.Tenant, source.Keys, len(source.Leases), done.Revision)
	return nil
}

func (i *tenantImport) read(ctx context.Context) (*online.ImportSource, error) {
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
	return online.ReadImport(ctx, reader, scratch.Temporary(filepath.Dir(i.path), "."), i.opts)
}
