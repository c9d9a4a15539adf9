package main

import (
	"context"
	"fmt"

	"github.com/hawser-kv/hawser/cmd/hawser/internal/past"
)

// momentHelp ends the help of the commands that take a past.Moment.
const momentHelp = `

A "when" is a revision, an age such as 10m, or an RFC 3339 time such as 2026-01-31T08:30:00Z.
History that the cluster has compacted is read from its scheduled backups, or from --backups.`

// resolve returns the revision of a flag's moment, or a default if the flag was not given. It says if that is uncertain.
func (p *pastCommand) resolve(ctx context.Context, flag string, m past.Moment, otherwise int64) (past.Resolved, error) {
	if m.IsZero() {
		return past.Resolved{Revision: otherwise, Latest: otherwise}, nil
	}
	r, err := p.source.Resolve(ctx, m)
	if err == nil && p.needsDates {
		err = p.source.RequireDated(r)
	}
	if err != nil {
		return r, fmt.Errorf("--%s: %w", flag, err)
	}
	if doubt := r.Doubt(); doubt != "" {
		p.note("--%s: %s", flag, doubt)
	}
	return r, nil
}

// window resolves --since and --until to the changes with after < revision <= upTo. after is 0 without --since.
func (p *pastCommand) window(ctx context.Context, since, until past.Moment) (after, upTo int64, _ error) {
	first, err := p.resolve(ctx, "since", since, 0)
	if err != nil {
		return 0, 0, err
	}
	last, err := p.resolve(ctx, "until", until, p.source.Revision())
	if err == nil && first.Revision > last.Revision {
		err = failf(exitUsage, "--since is revision %d, which is after --until, revision %d", first.Revision, last.Revision)
	}
	return first.Revision, last.Revision, err
}

// resolveRevisions sets those of u.opts.
func (u *keyUndo) resolveRevisions(ctx context.Context) error {
	flag, moment := "to", u.to
	if moment.IsZero() {
		flag, moment = "revision", u.revision
	}
	first, err := u.resolve(ctx, flag, moment, 0)
	if err != nil {
		return err
	}
	if u.to.IsZero() {
		u.opts.To, u.opts.Until = max(first.Revision-1, 1), first.Revision
		return nil
	}
	last, err := u.resolve(ctx, "until", u.until, u.source.Revision())
	if err == nil && first.Revision > last.Revision {
		err = failf(exitUsage, "--to is revision %d, which is after --until, revision %d", first.Revision, last.Revision)
	}
	u.opts.To, u.opts.Until = first.Revision, last.Revision
	return err
}
