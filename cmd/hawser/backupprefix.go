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
	bar   *stageMeter
	point *archive.Point
	// plan is what was to be done.
	plan tallyJSON
	// replaces means that the plan changes or deletes keys.
	replaces bool
}

// restorePrefix writes a prefix of a point into the running cluster.
func (r *backupRestore) restorePrefix(ctx context.Context, point *archive.Point) error {
	toTenant, err := r.tenantName(ctx, r.toTenant, r.existing != online.Fail)
	if err != nil {
		return err
	}
	cluster, err := r.conn.dialForBackup(ctx)
	if err != nil {
		return err
	}
	p := &prefixRestore{backupRestore: r, bar: newStageMeter(r.stderr), point: point}
	fallbacks := []string{"."}
	if !archive.IsURL(r.dir) {
		fallbacks = append(fallbacks, r.dir)
	}
	done, err := online.RestorePrefix(ctx, cluster, point, online.PrefixOptions{
		Prefix: []byte(r.prefix), Existing: r.existing, Space: scratch.Temporary(fallbacks...),
		UnknownLeaseTTL: int64(r.unknownTTL / time.Second), ToPrefix: r.toPrefix, ToTenant: toTenant,
		AllowExposedKeys: r.member.AllowExposedKeys, AllowEncryptedObjects: r.preview.allowEncrypted, Yes: r.preview.yes, NamesAll: r.preview.listAll,
	}, p)
	if errors.Is(err, errDryRun) {
		r.out.json(p.json(done).with("dry_run", true))
		return nil
	}
	p.bar.end(err == nil)
	r.warnOfUnknownLeases(done.UnknownLeases)
	return p.finish(ctx, done, err)
}

// finish prints the result, or says what a failure has left and how to go on or back.
func (r *prefixRestore) finish(ctx context.Context, done online.PrefixResult, err error) error {
	keys := &selection{selectors: []selector{{kind: byPrefix, key: done.Prefix}}}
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
	var undo string
	if done.First != 0 {
		undo = undoCommandLine(r.conn, keys, done.First-1, done.Last)
	}
	r.out.json(r.json(done).withNonZero("undo_command", undo))
	r.out.line("Restored prefix %q from %s (%s)", r.prefix, pointText(r.point), counts)
	if done.Deleted > 0 {
		r.out.line("Keys deleted because the backup lacks them: %d", done.Deleted)
	}
	if r.replaces && undo != "" {
		r.out.line("To undo this: %s", undo)
	}
	return nil
}

func (r *prefixRestore) json(done online.PrefixResult) object {
	return pointJSON(r.point, object{
		{"written", done.Written}, {"kept", done.Kept}, {"deleted", done.Deleted},
		{"leases_granted", done.LeasesGranted}, {"unknown_leases", len(done.UnknownLeases)}, {"plan", r.plan},
	})
}

func (r *prefixRestore) Progress(stage backup.Stage, fraction float64) { r.bar.update(stage, fraction) }

func (r *prefixRestore) Warn(text string) { r.bar.warn(text) }

// Review shows the plan of a prefix restore for a dry run, and before it asks about the risks of
// a refusal. It returns nil if the plan is to be written.
func (r *prefixRestore) Review(ctx context.Context, plan *online.Rewrite, refusal error) error {
	r.bar.end(true)
	t := &plan.Tally
	r.plan, r.replaces = tallyOf(t), t[online.ActionChange].Count+t[online.ActionDelete].Count > 0
	if t[online.ActionCreate].Count+t[online.ActionChange].Count+t[online.ActionKeep].Count == 0 {
		warn(r.stderr, fmt.Sprintf("The backup has no key with prefix %q at revision %d. If the keys were deleted before that, "+
			"choose an earlier --time or --revision, or use `hawser undo`.", r.prefix, r.point.Revision))
	}
	asks := refusal != nil && !r.preview.dryRun && r.interactive
	if asks || r.preview.dryRun && !r.out.isJSON() {
		out := r.stdout
		if asks {
			out = r.stderr
		}
		fmt.Fprintf(out, "Restoring prefix %q from %s:\n", r.prefix, pointText(r.point))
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
