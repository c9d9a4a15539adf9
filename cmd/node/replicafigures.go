package node

import (
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/range/host"
	"github.com/hawser-kv/hawser/range/integrity"
	"github.com/hawser-kv/hawser/range/stats"
)

// localReplicas joins what the host, the statistics and the scrub know of the replicas on this node.
type localReplicas struct {
	*host.Host
	sizes *stats.Monitor
	scrub *integrity.Scrub
	log   *zap.Logger
}

func replicasOf(c *Core) localReplicas {
	return localReplicas{c.Ranges, c.Statistics.Monitor, &c.Integrity.Scrub, c.log}
}

// Info implements proxy.Storage.
func (r localReplicas) Info(id uint64, info *adminpb.RangeInfo) {
	r.Host.Info(id, info)
	if info.Desc == nil {
		return
	}
	info.ScrubbedUnixMs = r.scrub.Journal.PassedUnixMilli(info.Desc.Span())
	size, err := r.sizes.RangeBytes(info.Desc.Span(), info.LiveKeys)
	if err != nil {
		r.log.Warn("failed to read range statistics", zap.Uint64("range", id), zap.Error(err))
	}
	info.ApproximateBytes = uint64(size)
}
