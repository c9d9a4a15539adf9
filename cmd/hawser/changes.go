package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/backup/past"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/inspect"
)

const (
	// maxSummedPrefixes bounds the rows of a summary. Changes under further prefixes count towards the command's own.
	maxSummedPrefixes = 10_000
	// maxSummedAuthors bounds the authors of one row.
	maxSummedAuthors = 10
)

// prefixChanges is `changes`.
type prefixChanges struct {
	changeListing
	summary bool
	depth   uint32
	by      userFilter
	// selected counts the changes so far.
	selected int64
}

func changesCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "changes {PREFIX | --prefix PREFIX | --match PATTERN | --namespace NAME} --since WHEN",
		Short: "List what was put and deleted under a prefix",
		Long:  `List every put and delete under a prefix, oldest first. "" means all keys.` + selectionHelp + momentHelp,
		Args:  cobra.MaximumNArgs(1),
	}
	c := &prefixChanges{changeListing: changeListing{showsKeys: true}}
	cmd.Flags().BoolVar(&c.summary, "summary", false, "count the changes by prefix instead of listing them")
	cmd.Flags().Uint32Var(&c.depth, "depth", 1, `levels below PREFIX by which --summary groups keys; levels are separated by "/"`)
	c.by.addFlag(cmd)
	c.addFlags(a, cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch err := c.by.check(&c.auditLogs); {
		case err != nil:
			return err
		case c.since.IsZero():
			return failf(exitUsage, "give --since, such as --since 10m")
		case c.summary && c.values:
			return failf(exitUsage, "give --summary or --values, not both")
		case !c.summary && cmd.Flags().Changed("depth"):
			return failf(exitUsage, "--depth needs --summary")
		}
		return c.withSource(cmd.Context(), args, byPrefix, c.run)
	}
	return cmd
}

// run lists or summarizes the changes. If the oldest of them are not kept, its error says how to get the rest.
func (c *prefixChanges) run(ctx context.Context) error {
	after, upTo, err := c.window(ctx)
	if err != nil {
		return err
	}
	opts := past.ChangesOptions{After: after, UpTo: upTo, Values: c.values}
	if c.summary {
		err = c.summarize(ctx, opts)
	} else {
		err = c.finish(after, upTo, c.eachChange(ctx, opts, func(change past.Change) error { return c.add(change, nil) }))
	}
	if kept := c.source.KeptAfter(); errors.Is(err, past.ErrNotKept) && after < kept && kept < upTo {
		return fmt.Errorf("%w\nTo list the changes that the cluster still has, give --since %s", err, revisionText(kept))
	}
	if hint := cmp.Or(c.by.hint(), c.selection.hint()); err == nil && c.selected == 0 && hint != "" {
		c.note("%s", hint)
	}
	if err == nil && c.by.unknown > 0 {
		c.note("%d changes are not listed because no audit log proves who made them: a lease expired, or a server's log is missing.", c.by.unknown)
	}
	return err
}

// eachChange visits the changes of the selected keys and users.
func (c *prefixChanges) eachChange(ctx context.Context, opts past.ChangesOptions, visit func(past.Change) error) error {
	return c.source.Changes(ctx, opts, func(change past.Change) error {
		if c.by.given() && c.by.judge(c.auditLogs.authorOf(c.source, &change)) != past.Mistaken {
			return nil
		}
		c.selected++
		return visit(change)
	})
}

// summedPrefixJSON is a prefix in the JSON of `changes --summary`.
type summedPrefixJSON struct {
	Prefix        []byte   `json:"prefix"`
	Puts          int64    `json:"puts"`
	Deletes       int64    `json:"deletes"`
	FirstRevision int64    `json:"first_revision"`
	LastRevision  int64    `json:"last_revision"`
	LastTime      *string  `json:"last_time"`
	Authors       []Author `json:"authors,omitempty"`
	MoreAuthors   bool     `json:"more_authors,omitempty"`
}

// summarize counts the changes by their prefixes, some levels below what the selection spells out.
func (c *prefixChanges) summarize(ctx context.Context, opts past.ChangesOptions) error {
	sums, overflowed := map[string]*summedPrefixJSON{}, false
	err := c.eachChange(ctx, opts, func(change past.Change) error {
		prefix := c.selection.prefixOf(change.Key)
		level := inspect.PrefixAt(prefix, change.Key, c.depth)
		if sums[level] == nil && len(sums) >= maxSummedPrefixes {
			level, overflowed = string(prefix), true
		}
		if sums[level] == nil {
			sums[level] = &summedPrefixJSON{Prefix: []byte(level), FirstRevision: change.Revision}
		}
		sums[level].add(&change, c.auditLogs.authorOf(c.source, &change))
		return nil
	})
	if err != nil {
		return err
	}
	if c.bar.keep(); overflowed {
		c.note("There are more than %d prefixes; the changes of the others count under the prefix that you gave.", maxSummedPrefixes)
	}
	prefixes := []*summedPrefixJSON{}
	header := []string{"PREFIX", "PUTS", "DELETES", "FIRST", "LAST", "LAST TIME"}
	if c.auditLogs.given() {
		header = append(header, "BY")
	}
	var rows [][]string
	for _, level := range slices.Sorted(maps.Keys(sums)) {
		sum := sums[level]
		date := c.source.DateOf(sum.LastRevision)
		sum.LastTime, _ = dateJSON(date)
		prefixes = append(prefixes, sum)
		rows = append(rows, sum.row(date)[:len(header)])
	}
	c.out.json(object{{"prefixes", prefixes}, {"since_revision", opts.After}, {"until_revision", opts.UpTo}})
	c.out.table(header, rows)
	return nil
}

func (s *summedPrefixJSON) add(change *past.Change, author *Author) {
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
	names := each(s.Authors, func(a Author) string { return a.name() + " at " + a.Address })
	if s.MoreAuthors {
		names = append(names, "and others")
	} else if len(names) == 0 {
		names = []string{"-"}
	}
	return cells(adminpb.KeyText(s.Prefix), s.Puts, s.Deletes, s.FirstRevision, s.LastRevision, last.String(), strings.Join(names, ", "))
}
