package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/hawser-kv/hawser/cmd/hawser/internal/past"
	"github.com/hawser-kv/hawser/internal/rewrite"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// keyUndo holds the flags of `undo`.
type keyUndo struct {
	pastCommand
	preview             preview
	to, until, revision past.Moment
	target              past.Keys
	opts                past.UndoOptions
}

func (a *app) undoCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "undo {KEY | --prefix PREFIX} {--to WHEN | --revision WHEN}",
		Short: "Put keys back as they were",
		Long: `Put a key, or the keys of a prefix, back as they were. The command shows what it would create,
change and delete, and asks. It makes ordinary writes, which watchers see. It leaves out a key
that is written after the preview, or whose lease has ended.` + momentHelp,
		Args: cobra.MaximumNArgs(1),
	}
	u, flags := &keyUndo{pastCommand: a.newPastCommand()}, cmd.Flags()
	u.needsDates = true
	prefix := flags.String("prefix", "", `put back all keys with this prefix; "" means all keys`)
	flags.Var(&u.to, "to", "undo the changes after this")
	flags.Var(&u.until, "until", "undo only the changes up to this, and leave alone the keys that were written later")
	flags.Var(&u.revision, "revision", "undo only this revision, and leave alone the keys that were written later")
	flags.BoolVar(&u.opts.DeletedOnly, "deleted-only", false, "only bring back deleted keys")
	u.preview.addFlags(cmd)
	addExposureFlag(cmd, &u.opts.AllowExposedKeys)
	u.addFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		switch isPrefix := flags.Changed("prefix"); {
		case isPrefix == (len(args) == 1):
			return failf(exitUsage, "give either a KEY or --prefix PREFIX")
		case u.to.IsZero() == u.revision.IsZero():
			return failf(exitUsage, "give either --to, such as --to 10m, or --revision; `hawser changes` lists the revisions")
		case !u.revision.IsZero() && !u.until.IsZero():
			return failf(exitUsage, "--until goes with --to, not with --revision")
		default:
			u.target, err = u.keys(append(args, *prefix)[0], isPrefix)
		}
		if err != nil {
			return err
		}
		return u.withSource(cmd.Context(), u.target, u.run)
	}
	return cmd
}

// undoJSON is the JSON of `undo`.
type undoJSON struct {
	// The changes with ToRevision < revision <= UntilRevision are undone, as compared with PreviewRevision.
	ToRevision      int64     `json:"to_revision"`
	UntilRevision   int64     `json:"until_revision"`
	PreviewRevision int64     `json:"preview_revision"`
	Plan            tallyJSON `json:"plan"`
	// Result is null for a dry run.
	Result tallyJSON `json:"result"`
	// The writes have Revisions revisions, from FirstRevision to LastRevision.
	Revisions     int64  `json:"revisions"`
	FirstRevision int64  `json:"first_revision,omitempty"`
	LastRevision  int64  `json:"last_revision,omitempty"`
	UndoCommand   string `json:"undo_command,omitempty"`
}

// run plans the undo, shows the plan, and writes it if the user agrees.
func (u *keyUndo) run(ctx context.Context) error {
	if err := u.resolveRevisions(ctx); err != nil {
		return u.beforeWriting(ctx, err)
	}
	plan, err := u.source.PlanUndo(ctx, u.opts)
	if u.bar.end(err == nil); err != nil {
		return u.beforeWriting(ctx, err)
	}
	defer plan.Close()
	if !u.target.IsPrefix && countsNoKey(&plan.Tally) {
		u.note("There is nothing to undo for this one key. If you meant all keys that begin with it, write --prefix before it.")
	}
	report := undoJSON{ToRevision: u.opts.To, UntilRevision: u.opts.Until, PreviewRevision: u.source.Revision(), Plan: tallyOf(&plan.Tally)}
	if err := u.review(ctx, plan.Plan); errors.Is(err, errDryRun) && u.format == outputJSON {
		return writeJSON(u.stdout, report)
	} else if errors.Is(err, errDryRun) {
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
	return u.report(report, &done)
}

func countsNoKey(tally *rewrite.Tally) bool {
	for _, action := range tally {
		if action.Count > 0 {
			return false
		}
	}
	return true
}

// beforeWriting returns err, or after an interruption says that nothing was changed.
func (u *keyUndo) beforeWriting(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return &exitError{exitInterrupted, unchangedIfInterrupted(ctx.Err())}
	}
	return err
}

// review shows the plan, and returns nil if it is to be written.
func (u *keyUndo) review(ctx context.Context, plan *rewrite.Plan) error {
	asks := !u.preview.yes && !u.preview.dryRun && plan.Tally.Writes() > 0
	out := u.stdout
	if u.format == outputJSON && asks {
		out = u.stderr
	} else if u.format == outputJSON {
		out = io.Discard
	}
	what := "key " + adminpb.KeyText(u.target.Key)
	if u.target.IsPrefix {
		what = "prefix " + adminpb.KeyText(u.target.Key)
	}
	fmt.Fprintf(out, "Undoing the changes of %s after %s, up to %s:\n", what, u.source.Describe(u.opts.To), u.source.Describe(u.opts.Until))
	switch err := u.preview.show(out, plan); {
	case err != nil:
		return err
	case u.preview.dryRun:
		return errDryRun
	case !asks:
		return nil
	}
	return u.consent(ctx, u.preview.check(plan))
}

// resumeCommand names the revisions of this run, so it leaves alone whatever was written since the preview.
func (u *keyUndo) resumeCommand() string {
	more := u.backupFlags()
	if u.opts.DeletedOnly {
		more = append(more, "--deleted-only")
	}
	if u.opts.AllowExposedKeys {
		more = append(more, "--"+string(risk.AllowExposedKeys))
	}
	return undoCommandLine(u.conn, u.target, u.opts.To, u.opts.Until, more...)
}

// explainPartial says what a failed undo may have written, and how to go on or back.
func (u *keyUndo) explainPartial(ctx context.Context, done *rewrite.Result, err error) error {
	if !done.Begun || done.Revisions == 0 && rpctypes.Error(err) == rpctypes.ErrPermissionDenied {
		return u.beforeWriting(ctx, err)
	}
	if err = u.explain(err); ctx.Err() != nil {
		err = &exitError{exitInterrupted, errInterrupted}
	}
	// The request that failed may have been applied, so the last revision is unknown.
	back := undoCommandLine(u.conn, u.target, max(done.First-1, u.source.Revision()), 0, u.backupFlags()...)
	return fmt.Errorf("%w; the undo may be partly written (%s)\nTo resume it: %s\nTo go back to before it: %s", err, writtenCounts(done), u.resumeCommand(), back)
}

func writtenCounts(done *rewrite.Result) string {
	t := &done.Tally
	return fmt.Sprintf("created: %d, changed: %d, deleted: %d", t[rewrite.Create].Count, t[rewrite.Change].Count, t[rewrite.Delete].Count)
}

func (u *keyUndo) report(report undoJSON, done *rewrite.Result) (err error) {
	report.Result = tallyOf(&done.Tally)
	report.Revisions, report.FirstRevision, report.LastRevision = done.Revisions, done.First, done.Last
	if done.Revisions > 0 {
		report.UndoCommand = undoCommandLine(u.conn, u.target, done.First-1, done.Last, u.backupFlags()...)
	}
	if u.format == outputJSON {
		err = writeJSON(u.stdout, report)
	} else {
		err = u.writeReport(report, done)
	}
	if conflicts, large := done.Tally[rewrite.Conflict].Count, done.Tally[rewrite.TooLarge].Count; err == nil && large > 0 {
		return failf(exitPrecondition, "keys that were left out because of their size: %d; raise the servers' --max-request-bytes, and run the command again", large)
	} else if err == nil && conflicts > 0 {
		return failf(exitPrecondition, "keys that were left out because they were written after the preview: %d; the others are done", conflicts)
	}
	return err
}

func (u *keyUndo) writeReport(report undoJSON, done *rewrite.Result) (err error) {
	listKeys(u.stdout, &done.Tally, rewrite.Keep)
	switch done.Revisions {
	case 0:
		_, err = fmt.Fprintln(u.stdout, "Nothing was changed.")
		return err
	case 1:
		fmt.Fprintf(u.stdout, "Undone in revision %d (%s)\n", done.Last, writtenCounts(done))
	default:
		fmt.Fprintf(u.stdout, "Undone in revisions %d to %d (%s)\n", done.First, done.Last, writtenCounts(done))
	}
	_, err = fmt.Fprintln(u.stdout, "To undo this:", report.UndoCommand)
	return err
}
