package main

import (
	"cmp"
	"context"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/hawser-kv/hawser/backup/past"
	"github.com/hawser-kv/hawser/internal/kubeobject"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// keyHistory is `history`.
type keyHistory struct {
	changeListing
	limit uint32
	diff  bool
	raw   bool
	// newer waits for its predecessor, with --diff.
	newer *past.Change
}

func historyCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "history {KEY | --prefix PREFIX | --match PATTERN | --namespace NAME}",
		Short: "List the versions of a key",
		Long:  "List the versions of a key, or of several, newest first and including their deletes." + selectionHelp + momentHelp,
		Args:  cobra.MaximumNArgs(1),
	}
	h := &keyHistory{}
	cmd.Flags().Uint32Var(&h.limit, "limit", 20, "versions to list; 0 lists all")
	cmd.Flags().BoolVar(&h.diff, "diff", false, "show how each value differs from the one before it")
	cmd.Flags().BoolVar(&h.raw, "raw", false, "write only the exact bytes of the value at --until, also of a Secret")
	h.addFlags(a, cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if h.diff && h.values {
			return failf(exitUsage, "give --values or --diff, not both")
		}
		run := h.run
		if h.raw {
			if h.diff || h.values || h.out.isJSON() || h.auditLogs.given() || !h.since.IsZero() || cmd.Flags().Changed("limit") {
				return failf(exitUsage, "--raw writes one value, which --until selects; leave out --since, --limit, --values, --diff, --audit-log and -o json")
			}
			run = h.writeRaw
		}
		return h.withSource(cmd.Context(), args, oneKey, func(ctx context.Context) error { return run(ctx, h.selection.keys().One()) })
	}
	return cmd
}

// run lists the versions. key is nil if several keys are selected.
func (h *keyHistory) run(ctx context.Context, key []byte) error {
	after, upTo, err := h.window(ctx)
	if err != nil {
		return err
	}
	take := h.take
	if h.showsKeys = key == nil; h.showsKeys && h.diff {
		take = func(c past.Change) error { return h.addWithDiff(ctx, c, true) }
	}
	err = h.source.Versions(ctx, past.VersionsOptions{After: after, UpTo: upTo, Limit: int64(h.limit), Values: h.values || h.diff}, take)
	if h.newer != nil {
		err = cmp.Or(err, h.addWithDiff(ctx, *h.newer, err == nil && (h.count+1 == int64(h.limit) || !h.since.IsZero())))
	}
	if err == nil && h.count == 0 && after == 0 && key != nil {
		err = noVersion(key, upTo)
	}
	if err = h.finish(after, upTo, err); err == nil && h.limit > 0 && h.count == int64(h.limit) {
		h.note("There may be older versions; raise --limit, or give --until.")
	}
	return err
}

func (h *keyHistory) take(c past.Change) (err error) {
	if !h.diff {
		return h.add(c, nil)
	}
	if h.newer != nil {
		err = h.add(*h.newer, h.valueDiff(&c, h.newer))
	}
	h.newer = &c
	return err
}

// addWithDiff prints a version whose predecessor is not next in the listing. It looks for one if that may be kept.
func (h *keyHistory) addWithDiff(ctx context.Context, c past.Change, mayBeKept bool) (err error) {
	var older *past.Change
	if mayBeKept && c.Version != 1 {
		if older, err = h.newestIn(ctx, c.Key, 0, c.Revision-1); err != nil {
			return err
		}
	}
	return h.add(c, h.valueDiff(older, &c))
}

// valueDiff returns how c differs from the version before it. older is the newest version that is kept before c, or nil.
func (h *keyHistory) valueDiff(older, c *past.Change) *string {
	var before []byte
	switch {
	case c.Version == 1:
	case older == nil || older.IsDelete() || !c.IsDelete() && older.Version != c.Version-1:
		return new("(the version before this one is not kept)\n")
	default:
		before = older.Value
	}
	return new(kubeobject.DiffValues(before, c.Value, h.showSecrets))
}

// writeRaw writes the bytes that the key had at --until, and nothing else, to stdout.
func (h *keyHistory) writeRaw(ctx context.Context, key []byte) error {
	if key == nil {
		return failf(exitUsage, "--raw writes the value of one KEY")
	}
	_, upTo, err := h.window(ctx)
	if err != nil {
		return err
	}
	// With a start, a gap in the history is an error. An older version must not pass for the one in the gap.
	c, err := h.newestIn(ctx, key, 1, upTo)
	switch {
	case err != nil:
		return err
	case c == nil:
		return noVersion(key, upTo)
	case c.IsDelete():
		return failf(exitNotFound, "key %s was deleted at revision %d; for its value before that, give --until %s", adminpb.KeyText(key), c.Revision, revisionText(c.Revision-1))
	case isTerminal(h.stdout) && !isPlainText(string(c.Value)):
		return failf(exitUsage, "the value is not plain text; redirect the output to a file, or give --values instead of --raw")
	}
	h.bar.keep()
	_, err = h.stdout.Write(c.Value)
	return err
}

// newestIn returns a key's last version with after < revision <= upTo, with its value, or nil.
func (h *keyHistory) newestIn(ctx context.Context, key []byte, after, upTo int64) (newest *past.Change, _ error) {
	err := h.source.Versions(ctx, past.VersionsOptions{Key: key, After: after, UpTo: upTo, Limit: 1, Values: true}, func(c past.Change) error {
		newest = &c
		return nil
	})
	return newest, err
}

func noVersion(key []byte, upTo int64) error {
	return failf(exitNotFound, "key %s has no version up to revision %d; for the keys of a prefix, write --prefix before it, or use `hawser changes`", adminpb.KeyText(key), upTo)
}

func isTerminal(w io.Writer) bool {
	file, ok := w.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// isPlainText reports whether a terminal would only show a text.
func isPlainText(text string) bool {
	line := strings.ReplaceAll(text, "\n", "")
	return visibleText(line) == line
}
