package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/backup/scratch"
	"github.com/hawser-kv/hawser/internal/rewrite"
	"github.com/hawser-kv/hawser/internal/risk"
)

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
	bar := newStageMeter(r.stderr)
	var unknown []int64
	report := restoredPrefixJSON{pointJSON: pointOf(point), DryRun: r.preview.dryRun}
	var replaces bool
	var goBack string
	fallbacks := []string{"."}
	if !archive.IsURL(r.dir) {
		fallbacks = append(fallbacks, r.dir)
	}
	done, err := online.RestorePrefix(ctx, cluster, point, online.PrefixOptions{
		Prefix: []byte(r.prefix), Existing: online.Existing(r.existing), Space: scratch.Temporary(fallbacks...), Progress: bar.update,
		UnknownLeaseTTL: int64(r.unknownTTL / time.Second), GrantedUnknown: func(id int64) { unknown = append(unknown, id) },
		ToPrefix: r.toPrefix, ToTenant: toTenant,
		AllowExposedKeys: r.member.AllowExposedKeys, AllowEncryptedObjects: r.preview.allowEncrypted, Yes: r.preview.yes, NamesAll: r.preview.listAll,
		Warn: func(text string) {
			bar.keep()
			warn(r.stderr, text)
		},
		Wrote: func(prefix []byte, first, last int64) {
			keys := prefixSelection(prefix)
			report.UndoCommand = undoCommandLine(r.conn, keys, first-1, last)
			goBack = undoCommandLine(r.conn, keys, first-1, 0) // A request that has failed may be applied later.
		},
		Review: func(plan *rewrite.Plan, refusal error) error {
			bar.end(true)
			report.Plan = tallyOf(&plan.Tally)
			replaces = plan.Tally[rewrite.Change].Count+plan.Tally[rewrite.Delete].Count > 0
			return r.review(ctx, point, plan, refusal)
		},
	})
	if errors.Is(err, errDryRun) {
		r.out.json(report)
		return nil
	}
	counts := fmt.Sprintf("written: %d, kept: %d, deleted: %d, leases granted: %d", done.Written, done.Kept, done.Deleted, done.LeasesGranted)
	bar.end(err == nil)
	if r.warnOfUnknownLeases(unknown); err != nil {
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
		if goBack != "" && replaces {
			err = fmt.Errorf("%w\nTo go back to before it: %s", err, goBack)
		}
		return err
	}
	report.Written, report.Kept, report.Deleted = done.Written, done.Kept, done.Deleted
	report.LeasesGranted, report.UnknownLeases = done.LeasesGranted, len(unknown)
	r.out.json(report)
	r.out.line("Restored prefix %q from %s (%s)", r.prefix, pointOf(point).text(), counts)
	if done.Deleted > 0 {
		r.out.line("Keys deleted because the backup lacks them: %d", done.Deleted)
	}
	if replaces && report.UndoCommand != "" {
		r.out.line("To undo this: %s", report.UndoCommand)
	}
	return nil
}

// review shows the plan of a prefix restore for a dry run, and before it asks about the risks of
// a refusal. It returns nil if the plan is to be written.
func (r *backupRestore) review(ctx context.Context, point *archive.Point, plan *rewrite.Plan, refusal error) error {
	t := &plan.Tally
	if t[rewrite.Create].Count+t[rewrite.Change].Count+t[rewrite.Keep].Count == 0 {
		warn(r.stderr, fmt.Sprintf("The backup has no key with prefix %q at revision %d. If the keys were deleted before that, "+
			"choose an earlier --time or --revision, or use `hawser undo`.", r.prefix, point.Revision))
	}
	asks := refusal != nil && !r.preview.dryRun && r.interactive
	if asks || r.preview.dryRun && !r.out.isJSON() {
		out := r.stdout
		if asks {
			out = r.stderr
		}
		fmt.Fprintf(out, "Restoring prefix %q from %s:\n", r.prefix, pointOf(point).text())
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
