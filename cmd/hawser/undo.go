package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/backup/past"
	"github.com/hawser-kv/hawser/internal/risk"
)

// keyUndo is `undo`.
type keyUndo struct {
	pastCommand
	preview             preview
	to, until, revision past.Moment
	by                  userFilter
	diff                bool
	auditLogs           auditLogs
	opts                past.UndoOptions
}

func undoCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "undo {KEY | --prefix PREFIX | --match PATTERN | --namespace NAME} {--to WHEN | --revision WHEN}",
		Short: "Put keys back as they were",
		Long: `Put keys back as they were. The command shows what it would create, change and delete, and asks.
It makes ordinary writes, which watchers see. A deleted Kubernetes object comes back as it last was.
A live one changes only as the API would let a user change it, and for the rest the command prints
kubectl commands. It exits with 7 if it has to leave out a key, such as one that is written after
the preview, or whose lease has ended.` + selectionHelp + momentHelp,
		Args: cobra.MaximumNArgs(1),
	}
	u, flags := &keyUndo{}, cmd.Flags()
	u.writes = true
	flags.Var(&u.to, "to", "undo the changes after this")
	flags.Var(&u.until, "until", "undo only the changes up to this, and leave alone the keys that were written later")
	flags.Var(&u.revision, "revision", "undo only this revision, and leave alone the keys that were written later")
	flags.BoolVar(&u.opts.DeletedOnly, "deleted-only", false, "only bring back deleted keys, with the values that they had last")
	flags.BoolVar(&u.opts.Resumes, "resume", false, "go on with an interrupted undo, and replace the objects that Kubernetes has made anew since")
	u.by.addFlag(cmd)
	u.auditLogs.addFlag(cmd)
	flags.BoolVar(&u.diff, "diff", false, "show in the preview how the value of each listed key changes, in full")
	u.preview.addFlags(cmd)
	addExposureFlag(cmd, &u.opts.AllowExposedKeys)
	u.addFlags(a, cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch err := u.by.check(&u.auditLogs); {
		case err != nil:
			return err
		case u.auditLogs.given() && !u.by.given():
			return failf(exitUsage, "--audit-log goes with --by, which names the user whose changes are undone")
		case u.to.IsZero() == u.revision.IsZero():
			return failf(exitUsage, "give either --to, such as --to 10m, or --revision; `hawser changes` lists the revisions")
		case !u.revision.IsZero() && !u.until.IsZero():
			return failf(exitUsage, "--until goes with --to, not with --revision")
		}
		return u.withSource(cmd.Context(), args, oneKey, u.run)
	}
	return cmd
}

// run plans the undo, shows the plan, and writes it if the user agrees.
func (u *keyUndo) run(ctx context.Context) error {
	if err := u.selectChanges(ctx); err != nil {
		return u.beforeWriting(ctx, err)
	}
	u.opts.NamesAll = u.preview.listAll
	u.opts.AllowEncryptedObjects = u.preview.allowEncrypted
	plan, err := u.source.PlanUndo(ctx, u.opts)
	if u.bar.end(err == nil); err != nil {
		return u.beforeWriting(ctx, err)
	}
	defer plan.Close()
	report, err := u.newReport(ctx, plan)
	if err == nil {
		err = u.review(ctx, plan, report)
	}
	if errors.Is(err, errDryRun) {
		u.out.json(report)
		return nil
	} else if err != nil || ctx.Err() != nil {
		return u.beforeWriting(ctx, err)
	}
	if !plan.FitsOneRevision() {
		u.note("This takes several revisions. If it is interrupted, resume it with: %s", u.resumeCommand())
	}
	defer u.writingFiles()() // An interrupted run must get to say what it has written.
	done, err := plan.Write(ctx)
	if u.bar.end(err == nil); err != nil {
		return u.explainPartial(ctx, &done, err)
	}
	return u.finish(report, &plan.Tally, &done)
}

// beforeWriting returns err, or after an interruption says that nothing was changed.
func (u *keyUndo) beforeWriting(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return &exitError{exitInterrupted, unchangedIfInterrupted(ctx.Err())}
	}
	return err
}

// resumeCommand names the revisions of this run, so it leaves alone whatever was written since the preview.
func (u *keyUndo) resumeCommand() string {
	more := slices.Concat([]string{"--resume"}, u.backupFlags(), repeatedFlag("--by", u.by.users), repeatedFlag("--audit-log", u.auditLogs.paths))
	if u.opts.DeletedOnly {
		more = append(more, "--deleted-only")
	}
	if u.opts.AllowExposedKeys {
		more = append(more, "--"+string(risk.AllowExposedKeys))
	}
	if u.preview.allowEncrypted {
		more = append(more, "--"+string(risk.AllowEncryptedObjects))
	}
	return undoCommandLine(u.conn, u.selection, u.opts.To, u.opts.Until, more...)
}

// explainPartial says what a failed undo may have written, and how to go on or back.
func (u *keyUndo) explainPartial(ctx context.Context, done *online.RewriteResult, err error) error {
	if !done.Begun || done.Revisions == 0 && rpctypes.Error(err) == rpctypes.ErrPermissionDenied {
		return u.beforeWriting(ctx, err)
	}
	if err = u.explain(err); ctx.Err() != nil {
		err = &exitError{exitInterrupted, errInterrupted}
	}
	// The request that failed may have been applied, so the last revision is unknown.
	back := undoCommandLine(u.conn, u.selection, max(done.First-1, u.source.Revision()), 0, u.backupFlags()...)
	return fmt.Errorf("%w; the undo may be partly written (%s)\nTo resume it: %s\nTo go back to before it: %s", err, writtenCounts(&done.Tally), u.resumeCommand(), back)
}
