package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/cmd/hawser/internal/past"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

const (
	// maxSummedPrefixes bounds the rows of a summary. Changes under further prefixes count towards the command's own.
	maxSummedPrefixes = 10_000
	// maxSummedAuthors bounds the authors of one row.
	maxSummedAuthors = 10
)

// prefixChanges holds the flags of `changes`.
type prefixChanges struct {
	changeListing
	summary bool
	depth   uint32
}

func (a *app) changesCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "changes PREFIX --since WHEN",
		Short: "List what was put and deleted under a prefix",
		Long:  `List every put and delete under a prefix, oldest first. "" means all keys.` + momentHelp,
		Args:  cobra.ExactArgs(1),
	}
	c := &prefixChanges{changeListing: changeListing{pastCommand: a.newPastCommand(), showsKeys: true}}
	cmd.Flags().BoolVar(&c.summary, "summary", false, "count the changes by prefix instead of listing them")
	cmd.Flags().Uint32Var(&c.depth, "depth", 1, `levels below PREFIX by which --summary groups keys; levels are separated by "/"`)
	c.addFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		keys, err := c.keys(args[0], true)
		switch {
		case err != nil:
			return err
		case c.since.IsZero():
			return failf(exitUsage, "give --since, such as --since 10m")
		case c.summary && c.values:
			return failf(exitUsage, "give --summary or --values, not both")
		case !c.summary && cmd.Flags().Changed("depth"):
			return failf(exitUsage, "--depth needs --summary")
		}
		return c.withSource(cmd.Context(), keys, func(ctx context.Context) error { return c.run(ctx, keys.Key) })
	}
	return cmd
}

// run lists or summarizes the changes. If the oldest of them are not kept, its error says how to get the rest.
func (c *prefixChanges) run(ctx context.Context, prefix []byte) error {
	after, upTo, err := c.window(ctx, c.since, c.until)
	if err != nil {
		return err
	}
	if err := c.auditLogs.read(c.stderr, after, upTo); err != nil {
		return err
	}
	opts := past.ChangesOptions{After: after, UpTo: upTo, Values: c.values}
	if c.summary {
		err = c.summarize(ctx, prefix, opts)
	} else {
		err = c.finish(after, upTo, c.source.Changes(ctx, opts, func(change past.Change) error { return c.add(change, nil) }))
	}
	if kept := c.source.KeptAfter(); errors.Is(err, past.ErrNotKept) && after < kept && kept < upTo {
		return fmt.Errorf("%w\nTo list the changes that the cluster still has, give --since %s", err, revisionText(kept))
	}
	return err
}

// The JSON of `changes --summary`.
type (
	changeSummaryJSON struct {
		Prefixes      []*summedPrefixJSON `json:"prefixes"`
		SinceRevision int64               `json:"since_revision"`
		UntilRevision int64               `json:"until_revision"`
	}
	summedPrefixJSON struct {
		Prefix        []byte       `json:"prefix"`
		Puts          int64        `json:"puts"`
		Deletes       int64        `json:"deletes"`
		FirstRevision int64        `json:"first_revision"`
		LastRevision  int64        `json:"last_revision"`
		LastTime      *string      `json:"last_time"`
		Authors       []authorJSON `json:"authors,omitempty"`
		MoreAuthors   bool         `json:"more_authors,omitempty"`
	}
)

// levelOf returns a key's prefix with up to depth more levels than the one of length n.
func levelOf(key []byte, n int, depth uint32) []byte {
	for range depth {
		// A separator right after the prefix ends no level.
		i := bytes.IndexByte(key[min(n+1, len(key)):], '/')
		if i < 0 {
			break
		}
		n += i + 2
	}
	return key[:n]
}

func (c *prefixChanges) summarize(ctx context.Context, prefix []byte, opts past.ChangesOptions) error {
	sums, overflowed := map[string]*summedPrefixJSON{}, false
	err := c.source.Changes(ctx, opts, func(change past.Change) error {
		level := levelOf(change.Key, len(prefix), c.depth)
		if sums[string(level)] == nil && len(sums) >= maxSummedPrefixes {
			level, overflowed = prefix, true
		}
		sum := sums[string(level)]
		if sum == nil {
			sum = &summedPrefixJSON{Prefix: append([]byte{}, level...), FirstRevision: change.Revision}
			sums[string(level)] = sum
		}
		sum.add(&change, c.auditLogs.authorOf(c.source, &change))
		return nil
	})
	if err != nil {
		return err
	}
	if c.bar.keep(); overflowed {
		c.note("There are more than %d prefixes; the changes of the others count under %s.", maxSummedPrefixes, adminpb.KeyText(prefix))
	}
	summary := changeSummaryJSON{Prefixes: []*summedPrefixJSON{}, SinceRevision: opts.After, UntilRevision: opts.UpTo}
	header := []string{"PREFIX", "PUTS", "DELETES", "FIRST", "LAST", "LAST TIME"}
	if c.auditLogs.given() {
		header = append(header, "BY")
	}
	var rows [][]string
	for _, level := range slices.Sorted(maps.Keys(sums)) {
		sum := sums[level]
		date := c.source.DateOf(sum.LastRevision)
		sum.LastTime, _ = dateJSON(date)
		summary.Prefixes = append(summary.Prefixes, sum)
		rows = append(rows, sum.row(date)[:len(header)])
	}
	if c.format == outputJSON {
		return writeJSON(c.stdout, summary)
	}
	return writeTable(c.stdout, header, rows)
}

func (s *summedPrefixJSON) add(change *past.Change, author *authorJSON) {
	s.LastRevision = change.Revision
	if change.IsDelete() {
		s.Deletes++
	} else {
		s.Puts++
	}
	if author == nil {
		return
	}
	if i := strings.LastIndexByte(author.Address, ':'); i > 0 {
		author.Address = author.Address[:i] // Each connection has another port.
	}
	switch {
	case slices.Contains(s.Authors, *author):
	case len(s.Authors) < maxSummedAuthors:
		s.Authors = append(s.Authors, *author)
	default:
		s.MoreAuthors = true
	}
}

func (s *summedPrefixJSON) row(last past.Date) []string {
	var names []string
	for _, a := range s.Authors {
		names = append(names, a.name()+" at "+a.Address)
	}
	if s.MoreAuthors {
		names = append(names, "and others")
	} else if len(names) == 0 {
		names = []string{"-"}
	}
	row := []string{adminpb.KeyText(s.Prefix)}
	for _, n := range []int64{s.Puts, s.Deletes, s.FirstRevision, s.LastRevision} {
		row = append(row, strconv.FormatInt(n, 10))
	}
	return append(row, last.String(), strings.Join(names, ", "))
}
