package node

import (
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/range/host"
)

// localReplicas joins what the host, the statistics and the scrub know of the replicas on this node.
type localReplicas struct {
	*host.Host
	c *Core
}

// Info implements proxy.Storage.
func (r localReplicas) Info(id uint64, info *adminpb.RangeInfo) {
	r.Host.Info(id, info)
	if info.Desc == nil {
		return
	}
	info.ScrubbedUnixMs = r.c.Integrity.Scrub.Journal.PassedUnixMilli(info.Desc.Span())
	size, err := r.c.Statistics.RangeBytes(info.Desc.Span(), info.LiveKeys)
	if err != nil {
		r.c.log.Warn("failed to read range statistics", zap.Uint64("range", id), zap.Error(err))
	}
	info.ApproximateBytes = uint64(size)
}
