package main

import (
	"cmp"
	"context"
	"strings"

	"github.com/rogpeppe/go-internal/diff"
	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/cmd/hawser/internal/past"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// keyHistory holds the flags of `history`.
type keyHistory struct {
	changeListing
	limit uint32
	diff  bool
	// newer waits for its predecessor, with --diff.
	newer *past.Change
}

func (a *app) historyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "history KEY",
		Short: "List the versions of a key",
		Long:  "List the versions of a key, newest first, including its deletes." + momentHelp,
		Args:  cobra.ExactArgs(1),
	}
	h := &keyHistory{changeListing: changeListing{pastCommand: a.newPastCommand()}}
	cmd.Flags().Uint32Var(&h.limit, "limit", 20, "versions to list; 0 lists all")
	cmd.Flags().BoolVar(&h.diff, "diff", false, "show how each value differs from the one before it")
	h.addFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		keys, err := h.keys(args[0], false)
		if err != nil {
			return err
		}
		if h.diff && h.values {
			return failf(exitUsage, "give --values or --diff, not both")
		}
		return h.withSource(cmd.Context(), keys, func(ctx context.Context) error { return h.run(ctx, keys.Key) })
	}
	return cmd
}

func (h *keyHistory) run(ctx context.Context, key []byte) error {
	after, upTo, err := h.window(ctx, h.since, h.until)
	if err != nil {
		return err
	}
	if err := h.auditLogs.read(h.stderr, after, upTo); err != nil {
		return err
	}
	err = h.source.Versions(ctx, past.VersionsOptions{After: after, UpTo: upTo, Limit: int64(h.limit), Values: h.values || h.diff}, h.take)
	if h.newer != nil {
		err = cmp.Or(err, h.finishDiff(ctx, err == nil))
	}
	if err == nil && h.count == 0 && after == 0 {
		err = failf(exitNotFound, "key %s has no version up to revision %d; for the keys of a prefix, use `hawser changes`", adminpb.KeyText(key), upTo)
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
		err = h.add(*h.newer, valueDiff(&c, h.newer))
	}
	h.newer = &c
	return err
}

// finishDiff prints the oldest version, whose predecessor is beyond the listing.
func (h *keyHistory) finishDiff(ctx context.Context, mayBeKept bool) error {
	var older *past.Change
	if mayBeKept && h.newer.Version != 1 && (h.count+1 == int64(h.limit) || !h.since.IsZero()) {
		err := h.source.Versions(ctx, past.VersionsOptions{UpTo: h.newer.Revision - 1, Limit: 1, Values: true}, func(c past.Change) error {
			older = &c
			return nil
		})
		if err != nil {
			return err
		}
	}
	return h.add(*h.newer, valueDiff(older, h.newer))
}

// valueDiff returns the hunks of a unified diff. older is the newest version that is kept before c, or nil.
func valueDiff(older, c *past.Change) *string {
	var before []byte
	switch {
	case c.Version == 1:
	case older == nil || older.IsDelete() || !c.IsDelete() && older.Version != c.Version-1:
		return new("(the version before this one is not kept)\n")
	default:
		before = older.Value
	}
	lines := strings.SplitAfter(string(diff.Diff("", before, "", c.Value)), "\n")
	// Most values have no final newline, which is worth a remark only if it comes or goes.
	endsLine := func(value []byte) bool { return strings.HasSuffix(string(value), "\n") }
	var text strings.Builder
	for _, line := range lines[min(3, len(lines)):] { // after the names of the files
		if !strings.HasPrefix(line, `\`) || endsLine(before) || endsLine(c.Value) {
			text.WriteString(line)
		}
	}
	return new(text.String())
}
