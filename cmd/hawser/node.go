package main

import (
	"context"
	_ "net/http/pprof" // for --enable-pprof; nothing serves http.DefaultServeMux itself
	"os"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
)

// startNode starts the node of this process.
func startNode(ctx context.Context, c config.Config, lg *zap.Logger) (server, error) {
	return node.Start(ctx, node.Config{Config: c, Logger: lg, Heap: processHeap{os.Environ()}, Memory: processMemory{}, OpenBackups: openBackupStore})
}
