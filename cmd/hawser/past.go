package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/past"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/scratch"
)

// pastCommand is what `history`, `changes` and `undo` share.
type pastCommand struct {
	env
	selectionFlags selectionFlags
	location       string
	identityFiles  []string
	showSecrets    bool
	// writes makes the command refuse a number that is probably an age without its unit.
	writes bool
	// matters, unless nil, selects the changes that make a time doubtful if they may lie on either side of it.
	matters func(past.Change) bool

	// selection, source and bar are set while the command runs.
	selection *selection
	source    *past.Source
	bar       *stageMeter
}

// addFlags also gives the command its environment.
func (p *pastCommand) addFlags(a *app, cmd *cobra.Command) {
	p.env = env{a, a.newConnection()}
	p.conn.anyUser = true
	cmd.Flags().SortFlags = false
	p.selectionFlags.addFlags(cmd)
	cmd.Flags().StringVar(&p.location, "backups", "", "directory or s3:// URL of backups (default: the cluster's backup-url)")
	addIdentityFlag(cmd, &p.identityFiles)
	cmd.Flags().BoolVar(&p.showSecrets, "show-secrets", false, "do not hide the data of Kubernetes' Secrets")
	p.keyFormat.addFlag(cmd)
	p.out.addFlag(cmd)
	p.conn.addFlags(cmd)
}

// withSource connects, and runs a command on the past of the selected keys. argKind is what its argument is.
func (p *pastCommand) withSource(ctx context.Context, args []string, argKind selectorKind, run func(context.Context) error) (err error) {
	if p.selection, err = p.selectKeys(args, argKind); err != nil {
		return err
	}
	conn, err := p.conn.openFailover(ctx)
	if err != nil {
		return err
	}
	p.bar = newStageMeter(p.stderr)
	p.source, err = past.Open(ctx, past.Config{
		Conn: conn, Timeout: p.conn.srv.timeout, Keys: p.selection.keys(), Location: p.location, Space: scratch.Temporary("."),
		List: func(ctx context.Context, location string) (*archive.Catalog, error) {
			return listBackups(ctx, location, p.identityFiles)
		},
		Progress: p.bar.update,
		Warn:     p.bar.warn,
	})
	if err == nil {
		err = run(ctx)
	}
	p.bar.keep()
	return p.explain(err)
}

// explain gives an error its exit code, unless it has one.
func (p *pastCommand) explain(err error) error {
	_, explained := errors.AsType[*exitError](err)
	switch {
	case err == nil || explained:
		return err
	case errors.Is(err, past.ErrNotKept):
		return &exitError{exitNotFound, err}
	case errors.Is(err, past.ErrStillDeleting), errors.Is(err, past.ErrNotSavedYet):
		return &exitError{exitPrecondition, err}
	case errors.Is(err, past.ErrFuture):
		return &exitError{exitUsage, err}
	case rpctypes.Error(err) == rpctypes.ErrPermissionDenied:
		return failf(exitFailed, "%s: permission denied; the user must be able to read all the keys that the command names, and to write those that it changes", p.conn.srv.endpoint)
	case rpctypes.Error(err) == rpctypes.ErrCompacted:
		return failf(exitFailed, "the history was compacted while it was read; run the command again")
	case status.Code(err) == codes.Unimplemented:
		return failf(exitNotHawser, "%s keeps no history by key: it is not a Hawser server (a plain etcd?)", p.conn.srv.endpoint)
	}
	return p.conn.explainBackup(err)
}

// note tells the user something that is not part of the result.
func (p *pastCommand) note(format string, args ...any) {
	p.bar.keep()
	fmt.Fprintln(p.stderr, config.PlainText(fmt.Sprintf(format, args...)))
}

// backupFlags returns the words that give a later command the same backups.
func (p *pastCommand) backupFlags() (words []string) {
	if p.location != "" {
		words = []string{"--backups", p.location}
	}
	return append(words, repeatedFlag("--identity-file", p.identityFiles)...)
}

// repeatedFlag returns the words that give a flag some values.
func repeatedFlag(flag string, values []string) (words []string) {
	for _, value := range values {
		words = append(words, flag, value)
	}
	return words
}
