// Package bulk imports and exports many keys, as a client of etcd's API. It works with Hawser and with etcd, for any
// user who has access to the keys.
//
// It never holds the data in memory. An import is ordinary transactions, which change no existing key without
// consent, and an export is the keys of one revision or an error.
package bulk

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/internal/tenancy"
)

// The pause before a request is repeated doubles between these.
const firstPause, longestPause = 50 * time.Millisecond, time.Second

// Cluster is a connection, which may move from server to server.
type Cluster struct {
	Conn grpc.ClientConnInterface
	// Timeout bounds each try of a request, and RetryFor all of them.
	Timeout, RetryFor time.Duration
	// Waiting is told why a request is repeated, from any goroutine.
	Waiting func(cause error)
}

// passes reports whether the cluster may get over an error by itself. A full node does if its ranges move.
func passes(err error) bool {
	known := rpctypes.Error(err)
	return tenancy.Unanswered(err) || known == rpctypes.ErrTooManyRequests || known == rpctypes.ErrNoSpace
}

// patiently repeats a request while its error passes.
func (c Cluster) patiently(ctx context.Context, try func(context.Context) error) error {
	var pause time.Duration
	for began := time.Now(); ctx.Err() == nil; background.Sleep(ctx, pause) {
		limited, cancel := context.WithTimeout(ctx, c.Timeout)
		err := try(limited)
		cancel()
		if !passes(err) || time.Since(began) >= c.RetryFor {
			return err
		}
		c.Waiting(err)
		pause = expbackoff.NextPause(pause, firstPause, longestPause)
	}
	return ctx.Err()
}
