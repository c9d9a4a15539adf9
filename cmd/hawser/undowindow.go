package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/backup/past"
)

// selectChanges sets the revisions and the judge of u.opts. It refuses a time that leaves open which changes are meant.
func (u *keyUndo) selectChanges(ctx context.Context) error {
	first, last, err := u.bounds(ctx)
	if err != nil {
		return err
	}
	u.opts.To, u.opts.Until = first.Revision, max(first.Revision, last.Revision)
	last.Revision = u.opts.Until
	if u.selection.isNamespace() && !u.by.given() {
		if u.opts.Deletion, err = u.source.FindDeletion(ctx, u.opts.To, u.opts.Until); err != nil {
			return err
		}
	}
	d := u.opts.Deletion
	if d.Began == 0 {
		if err := cmp.Or(u.requireDated(first), u.requireDated(last)); err != nil {
			return err
		}
		return errors.Join(u.refuseDoubt(ctx, first), u.refuseDoubt(ctx, last))
	}
	// The deletion is undone as a whole. Before it, only deletes are undone, and only as far as the history is kept.
	u.opts.To, u.opts.Until = min(u.opts.To, d.Began-1), max(u.opts.Until, d.Ended)
	first.Revision, first.Latest = u.opts.To, min(first.Latest, d.Began-1)
	last.Revision, last.Latest = u.opts.Until, max(last.Latest, d.Ended)
	if err := u.refuseDoubt(ctx, last); err != nil {
		return err
	}
	u.matters = func(c past.Change) bool { return c.IsDelete() }
	if err := u.refuseDoubt(ctx, first); !errors.Is(err, past.ErrNotKept) {
		return err
	}
	return nil
}

// bounds resolves the flags to the two ends of the changes, and reads who made those.
func (u *keyUndo) bounds(ctx context.Context) (first, last bound, err error) {
	if u.revision.IsZero() {
		if first, last, err = u.resolveBoth(ctx, "to", u.to, u.until); err != nil {
			return first, last, err
		}
		return first, last, u.judgeChanges(first.Revision, last.Latest)
	}
	b, err := u.resolve(ctx, "revision", u.revision, 0)
	if err == nil {
		err = cmp.Or(u.requireDated(b), u.judgeChanges(b.Revision-1, b.Latest))
	}
	if err == nil && !b.Time.IsZero() {
		b.Revision, err = u.onlyRevision(ctx, b)
	}
	exactly := func(revision int64) bound { return bound{b.flag, past.Resolved{Revision: revision, Latest: revision}} }
	return exactly(max(b.Revision-1, 1)), exactly(b.Revision), err
}

// judgeChanges prepares --by and --deleted-only for the changes with after < revision <= upTo.
func (u *keyUndo) judgeChanges(after, upTo int64) error {
	u.opts.Selective = u.by.given()
	u.opts.Judge = func(c *past.Change) past.Verdict { return u.by.judge(u.auditLogs.authorOf(u.source, c)) }
	u.matters = func(c past.Change) bool {
		return (c.IsDeletion() || !u.opts.DeletedOnly) && (!u.opts.Selective || u.opts.Judge(&c) != past.Good)
	}
	return u.auditLogs.read(u.stderr, after, upTo)
}

func (u *keyUndo) requireDated(b bound) error {
	if err := u.source.RequireDated(b.Resolved); err != nil {
		return fmt.Errorf("--%s: %w", b.flag, err)
	}
	return nil
}

// refuseDoubt fails if changes that matter may lie on either side of a bound.
func (u *keyUndo) refuseDoubt(ctx context.Context, b bound) error {
	choice := func(below, above int64) string {
		if b.flag == "until" {
			below, above = above, below
		}
		return fmt.Sprintf("Nothing was changed. Give a revision: --%s %s takes these changes back too, and --%[1]s %[3]s keeps them", b.flag, revisionText(below), revisionText(above))
	}
	switch d, err := u.doubtOf(ctx, b); {
	case errors.Is(err, past.ErrNotKept):
		return fmt.Errorf("--%s: the changes around %s cannot be checked, because %w\n%s", b.flag, b.timeText(), err, choice(b.Revision, b.Latest))
	case err != nil || d.count == 0:
		return err
	default:
		return failf(exitNotFound, "--%s: the cluster does not know whether these changes came before or after %s:\n%s%s", b.flag, b.timeText(), d.list(), choice(d.first-1, d.last))
	}
}

// onlyRevision returns the one revision of the keys that fits the time of --revision.
func (u *keyUndo) onlyRevision(ctx context.Context, b bound) (int64, error) {
	switch d, err := u.doubtOf(ctx, b); {
	case err != nil:
		return 0, err
	case d.count == 0:
		return 0, failf(exitNotFound, "--revision: these keys have no change to undo at %s; `hawser changes` lists the revisions", b.timeText())
	case d.first < d.last:
		return 0, failf(exitNotFound, "--revision: several revisions may be from %s:\n%sNothing was changed. Give the number of one", b.timeText(), d.list())
	default:
		return d.first, nil
	}
}
