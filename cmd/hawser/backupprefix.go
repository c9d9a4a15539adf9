package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/scratch"
)

// prefixRestore is `backup restore --prefix` once its point is found. It implements online.Operator.
type prefixRestore struct {
	*backupRestore
	bar    *stageMeter
	report restoredPrefixJSON
	// replaces means that the plan changes or deletes keys.
	replaces bool
}

// restorePrefix writes a prefix of a point into the running cluster.
func (r *backupRestore) restorePrefix(ctx context.Context, point *archive.Point) error {
	toTenant, err := tenantName(ctx, r.conn, r.toTenant, online.Existing(r.existing) != online.Fail)
	if err != nil {
		return err
	}
	cluster, err := r.conn.dialForBackup(ctx)
	if err != nil {
		return err
	}
	p := &prefixRestore{backupRestore: r, bar: newStageMeter(r.stderr), report: restoredPrefixJSON{pointJSON: pointOf(point), DryRun: r.preview.dryRun}}
	fallbacks := []string{"."}
	if !archive.IsURL(r.dir) {
		fallbacks = append(fallbacks, r.dir)
	}
	done, err := online.RestorePrefix(ctx, cluster, point, online.PrefixOptions{
		Prefix: []byte(r.prefix), Existing: online.Existing(r.existing), Space: scratch.Temporary(fallbacks...),
		UnknownLeaseTTL: int64(r.unknownTTL / time.Second), ToPrefix: r.toPrefix, ToTenant: toTenant,
		AllowExposedKeys: r.member.AllowExposedKeys, AllowEncryptedObjects: r.preview.allowEncrypted, Yes: r.preview.yes, NamesAll: r.preview.listAll,
	}, p)
	if errors.Is(err, errDryRun) {
		r.out.json(p.report)
		return nil
	}
	p.bar.end(err == nil)
	r.warnOfUnknownLeases(done.UnknownLeases)
	return p.finish(ctx, done, err)
}

// finish prints the result, or says what a failure has left and how to go on or back.
func (r *prefixRestore) finish(ctx context.Context, done online.PrefixResult, err error) error {
	report, keys := &r.report, &selection{selectors: []selector{{kind: byPrefix, key: done.Prefix}}}
	counts := fmt.Sprintf("written: %d, kept: %d, deleted: %d, leases granted: %d", done.Written, done.Kept, done.Deleted, done.LeasesGranted)
	if err != nil {
		full := errors.Is(err, rpctypes.ErrGRPCNoSpace)
		if err = r.conn.explainBackup(err); ctx.Err() != nil && !done.Begun {
			err = unchangedIfInterrupted(ctx.Err())
		} else if ctx.Err() != nil {
			err = errInterrupted
		} else if full {
			err = fmt.Errorf("%w; first make room (see `hawser quota list` and `etcdctl alarm list`)", err)
		}
		if done.Begun {
			err = fmt.Errorf("%w; the prefix may be partly restored (%s); run the command again with --existing keep, or with --yes and overwrite or replace", err, counts)
		}
		if done.First != 0 && r.replaces { // A request that has failed may be applied later, so the undo has no end.
			err = fmt.Errorf("%w\nTo go back to before it: %s", err, undoCommandLine(r.conn, keys, done.First-1, 0))
		}
		return err
	}
	report.Written, report.Kept, report.Deleted = done.Written, done.Kept, done.Deleted
	report.LeasesGranted, report.UnknownLeases = done.LeasesGranted, len(done.UnknownLeases)
	if done.First != 0 {
		report.UndoCommand = undoCommandLine(r.conn, keys, done.First-1, done.Last)
	}
	r.out.json(report)
	r.out.line("Restored prefix %q from %s (%s)", r.prefix, r.report.text(), counts)
	if done.Deleted > 0 {
		r.out.line("Keys deleted because the backup lacks them: %d", done.Deleted)
	}
	if r.replaces && report.UndoCommand != "" {
		r.out.line("To undo this: %s", report.UndoCommand)
	}
	return nil
}

func (r *prefixRestore) Progress(stage backup.Stage, fraction float64) { r.bar.update(stage, fraction) }

func (r *prefixRestore) Warn(text string) { r.bar.warn(text) }

// Review shows the plan of a prefix restore for a dry run, and before it asks about the risks of
// a refusal. It returns nil if the plan is to be written.
func (r *prefixRestore) Review(ctx context.Context, plan *online.Rewrite, refusal error) error {
	r.bar.end(true)
	t := &plan.Tally
	r.report.Plan, r.replaces = tallyOf(t), t[online.ActionChange].Count+t[online.ActionDelete].Count > 0
	if t[online.ActionCreate].Count+t[online.ActionChange].Count+t[online.ActionKeep].Count == 0 {
		warn(r.stderr, fmt.Sprintf("The backup has no key with prefix %q at revision %d. If the keys were deleted before that, "+
			"choose an earlier --time or --revision, or use `hawser undo`.", r.prefix, r.report.BackupRevision))
	}
	asks := refusal != nil && !r.preview.dryRun && r.interactive
	if asks || r.preview.dryRun && !r.out.isJSON() {
		out := r.stdout
		if asks {
			out = r.stderr
		}
		fmt.Fprintf(out, "Restoring prefix %q from %s:\n", r.prefix, r.report.text())
		if err := r.preview.show(out, plan, nil); err != nil {
			return err
		}
	}
	switch {
	case !r.preview.dryRun:
		return r.consent(ctx, refusal)
	case risk.Needs(refusal, risk.AllowExposedKeys):
		return refusal
	}
	return errDryRun
}
