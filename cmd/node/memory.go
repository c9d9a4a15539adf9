package node

import (
	"cmp"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/capacity"
	"github.com/hawser-kv/hawser/range/engine"
)

// requestsInBudget is how many requests of the largest size fit at least.
const requestsInBudget = 4

// divideMemory sets the process's budget, and logs the limits. A size that the configuration names is kept.
func (n *process) divideMemory(hasEngine bool) {
	c := &n.cfg
	limit := n.machine.MemoryBytes
	var cache int64
	if hasEngine {
		cache = engine.CacheBytes(engine.Config{CacheBytes: c.EngineCacheBytes, MemTableBytes: c.EngineMemTableBytes, MemoryLimit: limit})
	}
	b := capacity.DivideMemory(limit, cache)
	if engine.CacheIsOnHeap {
		b.Heap += cache
	}
	if cache > limit/2 || c.MaxResponseBytes > b.Responses && b.Responses < config.DefaultMaxResponseBytes || limit < capacity.MinMemoryLimit {
		n.log.Warn("memory limit is too low for the configured sizes; the process may exceed it",
			zap.Int64("memory-limit-bytes", limit), zap.Int64("engine-cache-bytes", cache), zap.Int64("max-response-bytes", c.MaxResponseBytes))
	}
	b.Total, b.Responses = limit, cmp.Or(c.MaxResponseBytes, b.Responses)
	b.Requests = max(b.Requests, requestsInBudget*int64(c.MaxRequestBytes))
	n.memory = b
	n.log.Info("divided the memory limit", zap.Int64("memory-limit-bytes", limit), zap.Int64("heap-bytes", b.Heap),
		zap.Int64("engine-cache-bytes", cache), zap.Int64("request-bytes", b.Requests), zap.Int64("max-response-bytes", b.Responses))
	n.metrics.MemoryLimit(limit)
}
