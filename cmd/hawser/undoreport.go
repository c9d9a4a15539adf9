package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/backup/past"
	"github.com/hawser-kv/hawser/internal/kubeobject"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// Without --diff, a preview shows briefDiffLines of the difference for each of briefDiffs keys.
const briefDiffs, briefDiffLines = 20, 24

// briefDependents bounds the notes about dependents, without --list-all.
const briefDependents = 20

// undoJSON is the JSON of `undo`.
type undoJSON struct {
	// The changes with ToRevision < revision <= UntilRevision are undone, as compared with PreviewRevision.
	ToRevision      int64     `json:"to_revision"`
	UntilRevision   int64     `json:"until_revision"`
	PreviewRevision int64     `json:"preview_revision"`
	Plan            tallyJSON `json:"plan"`
	// Notes say what lies outside the keys. Orphans say why objects cannot come back.
	Notes   []string `json:"notes,omitempty"`
	Orphans []string `json:"orphans,omitempty"`
	// Kubectl has the commands for the live objects that are left alone, each with a comment.
	Kubectl []string `json:"kubectl,omitempty"`
	// Result is null for a dry run.
	Result tallyJSON `json:"result"`
	// Complete means that no key is left out against the user's wish.
	Complete bool `json:"complete"`
	// The writes have Revisions revisions, from FirstRevision to LastRevision.
	Revisions     int64  `json:"revisions"`
	FirstRevision int64  `json:"first_revision,omitempty"`
	LastRevision  int64  `json:"last_revision,omitempty"`
	UndoCommand   string `json:"undo_command,omitempty"`
}

// failureReasons has, for each action that makes an undo incomplete, why keys were left out and what may help.
var failureReasons = map[online.Action]string{
	online.LeaseEnded:    "their leases have ended: %d",
	online.UnknownAuthor: "no audit log proves who changed them: %d; give every server's current log",
	online.NotKept:       "no version from before their deletion is kept: %d",
	online.Unusable:      "Kubernetes could not read or keep them: %d",
	online.NeedsKubectl:  "they are live objects that need kubectl: %d",
	online.Conflict:      "they were written after the preview: %d",
	online.TooLarge:      "of their size: %d; raise the servers' --max-request-bytes, and run the command again",
}

// shortfalls says why an undo with some tallies is incomplete. It is empty for a complete one.
func shortfalls(planned, done *online.Tally) (reasons []string) {
	for i := range planned {
		if action, count := online.Action(i), planned[i].Count+done[i].Count; action.IsFailure() && count > 0 {
			reasons = append(reasons, "keys that were left out because "+fmt.Sprintf(failureReasons[action], count))
		}
	}
	return reasons
}

// newReport describes a plan, and what it needs or cannot reach outside its keys.
func (u *keyUndo) newReport(ctx context.Context, plan *past.Undo) (report *undoJSON, err error) {
	report = &undoJSON{ToRevision: u.opts.To, UntilRevision: u.opts.Until, PreviewRevision: u.source.Revision(), Plan: tallyOf(&plan.Tally)}
	if report.Notes, err = u.notes(plan); err != nil {
		return nil, err
	}
	outside, err := plan.Outside(ctx)
	report.Notes = slices.Concat(report.Notes, outside.Notes, u.dependentsNotes(outside))
	report.Orphans = plan.Obstacles
	for _, c := range plan.Commands {
		report.Kubectl = append(report.Kubectl, kubectlLine(c))
	}
	report.Complete = len(shortfalls(&plan.Tally, new(online.Tally))) == 0
	return report, err
}

// dependentsNotes names the objects that were collected with their owners and are not selected, with the command
// that brings them back.
func (u *keyUndo) dependentsNotes(outside past.Outside) (notes []string) {
	listed := outside.Dependents
	if !u.preview.listAll {
		listed = listed[:min(len(listed), briefDependents)]
	}
	for _, key := range listed {
		one := &selection{selectors: []selector{{kind: oneKey, key: key}}}
		notes = append(notes, fmt.Sprintf("The object %s was deleted with its owner, and is not selected. To bring it back afterwards: %s",
			adminpb.KeyText(key), undoCommandLine(u.conn, one, outside.Before, 0, u.backupFlags()...)))
	}
	if more := len(outside.Dependents) - len(listed); more > 0 {
		notes = append(notes, fmt.Sprintf("There are %d more such objects; --list-all names them.", more))
	}
	return notes
}

// kubectlLine returns a command for a shell, with its reason as a comment.
func kubectlLine(c past.Command) string {
	words := []string{"kubectl", c.Verb, c.Resource + "/" + c.Name}
	if c.Namespace != "" {
		words = append(words, "--namespace", c.Namespace)
	}
	return strings.Join(each(words, shellWord), " ") + "  # " + visibleText(c.Reason)
}

// notes say where a plan may differ from what the user expects.
func (u *keyUndo) notes(plan *past.Undo) (notes []string, _ error) {
	note := func(applies bool, format string, args ...any) {
		if applies {
			notes = append(notes, fmt.Sprintf(format, args...))
		}
	}
	d, hint := u.opts.Deletion, cmp.Or(u.by.hint(), u.selection.hint())
	note(d.Began != 0, "The deletion of the namespace began in %s. The objects that it had then come back.", u.source.Describe(d.Began))
	note(d.Again != 0, "The namespace was deleted again later. For its objects of that time, give --to %s.", revisionText(d.Again-1))
	note(plan.Passing > 0, "Some objects (%d), such as %s, were created after revision %d and deleted before the namespace. To bring them back too, add --deleted-only.",
		plan.Passing, adminpb.KeyText(plan.FirstPassing), u.opts.To)
	note(plan.CreatedLater > 0, "%d of the deleted keys were created after revision %d. They come back too.", plan.CreatedLater, u.opts.To)
	note(plan.Tally[online.WrittenLater].Count > 0 && !u.by.given() && !u.opts.Resumes,
		"To take back the later writes too, give only --to %s.", revisionText(u.opts.To))
	note(hint != "" && plan.Tally.IsEmpty(), "There is nothing to undo. %s", hint)
	for _, r := range plan.EncryptionRisks(false) {
		note(u.preview.dryRun && !u.preview.allowEncrypted, "Without --dry-run, this is refused: %s.", r)
	}
	for _, one := range u.selection.selectors {
		if one.kind != excluded {
			continue
		}
		missed := 0
		err := plan.Each(func(s online.Step) error {
			if s.Action.Writes() && bytes.HasPrefix(s.Key, one.key) {
				missed++
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
		note(missed > 0, "Some of the keys (%d) begin with the exclusion %s, but do not match it. To leave them out too, end it with *.", missed, adminpb.KeyText(one.key))
	}
	return notes, nil
}

// review shows the plan, and returns nil if it is to be written.
func (u *keyUndo) review(ctx context.Context, plan *past.Undo, report *undoJSON) error {
	refusal := u.preview.check(plan.Rewrite)
	out := u.stdout
	if u.out.isJSON() && refusal != nil && !u.preview.dryRun {
		out = u.stderr
	} else if u.out.isJSON() {
		out = io.Discard
	}
	by := ""
	if u.by.given() {
		by = " by " + visibleText(strings.Join(u.by.users, " or "))
	}
	fmt.Fprintf(out, "Undoing the changes of %s%s after %s, up to %s:\n", u.selection, by, u.source.Describe(u.opts.To), u.source.Describe(u.opts.Until))
	var diffs map[string]string
	var err error
	if isRead := refusal != nil || u.preview.dryRun || u.diff; isRead && out != io.Discard {
		diffs, err = u.diffs(ctx, plan)
	}
	if err = cmp.Or(err, u.preview.show(out, plan.Rewrite, diffs)); err != nil {
		return err
	}
	for _, note := range slices.Concat(report.Notes, report.Orphans) {
		fmt.Fprintln(out, visibleText(note))
	}
	if len(report.Kubectl) > 0 {
		fmt.Fprintln(out, "These live objects are left to kubectl, so that validation and finalizers run. Deleting a claim or a namespace can erase volumes.")
		fmt.Fprintln(out, "  "+strings.Join(report.Kubectl, "\n  "))
	}
	if u.preview.dryRun {
		return errDryRun
	}
	return u.consent(ctx, refusal)
}

// diffs returns how the values of the listed keys change. Without --diff, it has only the start of that, and only for
// the first changes of Kubernetes' objects and of JSON.
func (u *keyUndo) diffs(ctx context.Context, plan *past.Undo) (map[string]string, error) {
	var wanted [online.ActionDelete + 1]int
	if wanted[online.ActionChange] = min(len(plan.Tally[online.ActionChange].First), briefDiffs); u.diff {
		for action := range wanted {
			wanted[action] = len(plan.Tally[action].First)
		}
	}
	diffs := map[string]string{}
	err := plan.Each(func(s online.Step) error {
		if wanted == [len(wanted)]int{} {
			return io.EOF
		} else if !s.Action.Writes() || wanted[s.Action] == 0 {
			return nil
		}
		if wanted[s.Action]--; !u.diff && !s.IsObject() && !isJSONDocument(s.Value) {
			return nil
		}
		before, err := plan.ValueBefore(ctx, &s)
		lines := slices.Collect(strings.Lines(kubeobject.DiffValues(before, s.Value, u.showSecrets)))
		if more := len(lines) - briefDiffLines; more > 0 && !u.diff {
			lines = append(lines[:briefDiffLines], fmt.Sprintf("(%d more lines; --diff shows them)", more))
		}
		diffs[string(s.Key)] = indented(strings.Join(lines, ""))
		return err
	})
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return diffs, err
}

func isJSONDocument(value []byte) bool {
	value = bytes.TrimSpace(value)
	return len(value) > 0 && (value[0] == '{' || value[0] == '[') && json.Valid(value)
}

// finish reports what was written. It fails if the undo is incomplete.
func (u *keyUndo) finish(report *undoJSON, planned *online.Tally, done *online.RewriteResult) error {
	reasons := shortfalls(planned, &done.Tally)
	report.Result, report.Complete = tallyOf(&done.Tally), len(reasons) == 0
	report.Revisions, report.FirstRevision, report.LastRevision = done.Revisions, done.First, done.Last
	if done.Revisions > 0 {
		report.UndoCommand = undoCommandLine(u.conn, u.selection, done.First-1, done.Last, u.backupFlags()...)
	}
	u.out.json(report)
	if u.printResult(report, done); !report.Complete {
		return failf(exitPrecondition, "the undo is incomplete: %s; the rest is done", strings.Join(reasons, "; "))
	}
	return nil
}

func (u *keyUndo) printResult(report *undoJSON, done *online.RewriteResult) {
	if !u.out.isJSON() {
		listKeys(u.stdout, &done.Tally, online.ActionKeep, nil)
	}
	if done.StandIns > 0 {
		u.out.line("Kubernetes made %d objects anew during the undo. The originals have replaced them.", done.StandIns)
	}
	switch done.Revisions {
	case 0:
		u.out.line("Nothing was changed.")
		return
	case 1:
		u.out.line("Undone in revision %d (%s)", done.Last, writtenCounts(&done.Tally))
	default:
		u.out.line("Undone in revisions %d to %d (%s)", done.First, done.Last, writtenCounts(&done.Tally))
	}
	u.out.line("To undo this: %s", report.UndoCommand)
}

func writtenCounts(t *online.Tally) string {
	return fmt.Sprintf("created: %d, changed: %d, deleted: %d", t[online.ActionCreate].Count, t[online.ActionChange].Count, t[online.ActionDelete].Count)
}
