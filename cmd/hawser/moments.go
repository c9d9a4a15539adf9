package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/backup/past"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// momentHelp ends the help of the commands that take a past.Moment.
const momentHelp = `

A "when" is a revision such as r120, an age such as 10m, or a time: 14:05 or 2026-01-31 in the local
zone, 2026-01-31T08:30:00Z, or as a log or date(1) prints it.
History that the cluster has compacted is read from its scheduled backups, or from --backups.`

const (
	// A bare number below minPlainRevision may be an age without its unit.
	minPlainRevision = 1000
	// maxDoubtfulListed bounds the changes that an error lists.
	maxDoubtfulListed = 20
)

// revisionText returns a revision as a flag's value that cannot be taken for an age.
func revisionText(revision int64) string {
	if revision < minPlainRevision {
		return "r" + strconv.FormatInt(revision, 10)
	}
	return strconv.FormatInt(revision, 10)
}

// bound is one end of a window of changes.
type bound struct {
	flag string
	past.Resolved
}

func (b bound) timeText() string { return b.Time.UTC().Format(past.TimeLayout) }

// resolve returns the revisions of a flag's moment, or a default if the flag was not given. It says what it has assumed.
func (p *pastCommand) resolve(ctx context.Context, flag string, m past.Moment, otherwise int64) (b bound, err error) {
	b = bound{flag, past.Resolved{Revision: otherwise, Latest: otherwise}}
	if m.IsZero() {
		return b, nil
	}
	if at := m.Timestamp(); at.Local {
		p.note("--%s: taken as %s.", flag, at.Echo())
	}
	if flag == "revision" {
		b.Resolved, err = p.source.ResolveChange(ctx, m)
	} else if b.Resolved, err = p.source.Resolve(ctx, m); err == nil && m.IsBareNumber() && b.Revision < minPlainRevision {
		err = p.questionNumber(flag, b.Revision)
	}
	if err != nil {
		return b, fmt.Errorf("--%s: %w", flag, err)
	}
	return b, nil
}

// questionNumber says how a small bare number is taken. An undo refuses one that would take back most of an old history.
func (p *pastCommand) questionNumber(flag string, n int64) error {
	age, known := p.source.Age(n)
	what := fmt.Sprintf("revision %d, whose time is unknown", n)
	if known {
		what = fmt.Sprintf("%s, %v ago", p.source.Describe(n), age.Round(time.Second))
	}
	if p.writes && (!known || age > time.Hour) && p.source.Revision() > 2*n {
		return failf(exitUsage, "%d would be %s. Nothing was changed; write %[1]dm for minutes, or r%[1]d for that revision", n, what)
	}
	p.note("--%s: taken as %s. For minutes, write %dm.", flag, what, n)
	return nil
}

// resolveBoth resolves the start of a window, and --until.
func (p *pastCommand) resolveBoth(ctx context.Context, flag string, start, until past.Moment) (first, last bound, err error) {
	if first, err = p.resolve(ctx, flag, start, 0); err != nil {
		return first, last, err
	}
	last, err = p.resolve(ctx, "until", until, p.source.Revision())
	if err == nil && first.Revision > last.Latest {
		err = failf(exitUsage, "--%s is revision %d, which is after --until, revision %d", flag, first.Revision, last.Latest)
	}
	return first, last, err
}

// doubt has the changes that matter between the earliest and the latest revision of a time.
type doubt struct {
	count, first, last int64
	// lines describe the first few.
	lines strings.Builder
}

func (p *pastCommand) doubtOf(ctx context.Context, b bound) (*doubt, error) {
	d := new(doubt)
	if b.Revision == b.Latest {
		return d, nil
	}
	return d, p.source.Changes(ctx, past.ChangesOptions{After: b.Revision, UpTo: b.Latest, Values: p.matters != nil}, func(c past.Change) error {
		if p.matters != nil && !p.matters(c) {
			return nil
		}
		if d.count++; d.count == 1 {
			d.first = c.Revision
		}
		if d.last = c.Revision; d.count <= maxDoubtfulListed {
			operation := "put"
			if c.IsDelete() {
				operation = "delete"
			}
			fmt.Fprintf(&d.lines, "  revision %d  %s  %s\n", c.Revision, operation, adminpb.KeyText(c.Key))
		}
		return nil
	})
}

// list returns whole lines.
func (d *doubt) list() string {
	if more := d.count - maxDoubtfulListed; more > 0 {
		return fmt.Sprintf("%s  and %d more, up to revision %d\n", d.lines.String(), more, d.last)
	}
	return d.lines.String()
}

// window resolves --since and --until to the changes with after < revision <= upTo, and reads who made them. after is 0
// without --since. It includes every change that may lie between two times, and notes those that may not.
func (l *changeListing) window(ctx context.Context) (after, upTo int64, _ error) {
	first, last, err := l.resolveBoth(ctx, "since", l.since, l.until)
	if err != nil {
		return 0, 0, err
	}
	l.noteDoubt(ctx, first, "before")
	l.noteDoubt(ctx, last, "after")
	if err = ctx.Err(); err == nil {
		err = l.auditLogs.read(l.stderr, first.Revision, last.Latest)
	}
	return first.Revision, last.Latest, err
}

// noteDoubt names the revisions that may lie on the wrong side of a bound. The listing reports missing history itself.
func (p *pastCommand) noteDoubt(ctx context.Context, b bound, side string) {
	d, err := p.doubtOf(ctx, b)
	switch {
	case errors.Is(err, past.ErrNotKept) || errors.Is(err, past.ErrNotSavedYet) || ctx.Err() != nil || err == nil && d.count == 0:
		return
	case err != nil: // A history needs no watch, so it may still work.
		d.first, d.last = b.Revision+1, b.Latest
	}
	which := fmt.Sprintf("revision %d is", d.first)
	if d.last > d.first {
		which = fmt.Sprintf("revisions %d to %d are", d.first, d.last)
	}
	p.note("--%s: %s included, but may be from %s %s.", b.flag, which, side, b.timeText())
}
