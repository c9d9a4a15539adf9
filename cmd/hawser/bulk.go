package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/bulk"
	"github.com/hawser-kv/hawser/internal/scratch"
)

// waitWarningInterval is the least time between two warnings that a request is repeated.
const waitWarningInterval = 10 * time.Second

// bulkCommand is what `import` and `export` share.
type bulkCommand struct {
	env
	prefixText string
	retryFor   time.Duration

	// mu guards the meter, which requests in flight warn through.
	mu     sync.Mutex
	bar    *stageMeter
	warned time.Time
}

// addFlags also gives the command its environment.
func (b *bulkCommand) addFlags(a *app, cmd *cobra.Command, prefixUsage string) {
	b.env, b.bar = env{a, a.newConnection()}, newStageMeter(a.stderr)
	b.conn.anyUser = true
	cmd.Flags().SortFlags = false
	cmd.Flags().StringVar(&b.prefixText, "prefix", "", prefixUsage)
	b.keyFormat.addFlag(cmd)
	durationVar(cmd.Flags(), &b.retryFor, "retry-for", 2*time.Minute, "how long to repeat a request while the cluster is unavailable, overloaded or full")
	b.out.addFlag(cmd)
	b.conn.addFlags(cmd)
}

func (b *bulkCommand) dial(ctx context.Context) (bulk.Cluster, error) {
	conn, err := b.conn.openFailover(ctx)
	if err != nil {
		return bulk.Cluster{}, err
	}
	return bulk.Cluster{Conn: conn, Timeout: b.conn.commandTimeout, RetryFor: b.retryFor, Waiting: b.waiting}, nil
}

func (b *bulkCommand) waiting(cause error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Since(b.warned) >= waitWarningInterval {
		b.warned = time.Now()
		b.bar.warn(fmt.Sprintf("%s; trying again for up to %v.", status.Convert(cause).Message(), b.retryFor))
	}
}

// progress returns the function that advances a stage.
func (b *bulkCommand) progress(stage backup.Stage) func(fraction float64) {
	return func(fraction float64) {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.bar.update(stage, fraction)
	}
}

// explain gives an error its remedy and its exit code.
func (b *bulkCommand) explain(ctx context.Context, err error) error {
	switch known := rpctypes.Error(err); {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return &exitError{exitInterrupted, errInterrupted}
	case known == rpctypes.ErrNoSpace:
		return fmt.Errorf("%w; first make room (see `hawser quota list` and `etcdctl alarm list`)", b.conn.explainBackup(err))
	case known == rpctypes.ErrCompacted, known == rpctypes.ErrFutureRev:
		return &exitError{exitNotFound, known}
	case errors.Is(err, bulk.ErrExists), errors.Is(err, bulk.ErrOvertaken):
		return &exitError{exitPrecondition, err}
	case errors.Is(err, scratch.ErrNoSpace):
		return fmt.Errorf("%w; set TMPDIR to a directory with more space", err)
	}
	return b.conn.explainBackup(err)
}
