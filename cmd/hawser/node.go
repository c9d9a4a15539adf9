package main

import (
	"context"
	"fmt"
	"os"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
)

// startNode starts the node of this process. A failed WAL rotation ends the process without a drain.
func (a *app) startNode(ctx context.Context, c config.Config, lg *zap.Logger) (server, error) {
	abort := func(err error) {
		lg.Error("storage engine failed", zap.Error(err))
		fmt.Fprintln(a.stderr, "Error:", config.PlainText(err.Error()))
		os.Exit(exitFailed)
	}
	n, err := node.Start(ctx, node.Config{Config: c, Logger: lg, Heap: processHeap{os.Environ()}, Memory: processMemory{}, OpenBackups: a.openBackupStore, Abort: abort})
	if err != nil {
		return nil, err // not a nil *node.Node in an interface
	}
	return n, nil
}
