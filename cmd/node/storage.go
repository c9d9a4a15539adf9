package node

import (
	"context"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/integrity"
)

// Size returns the bytes of the engine on disk, and those of them that are needed. With a
// quota, inUse is what counts against it.
func (c *Core) Size() (total, inUse int64) {
	size := c.engine.Size
	if c.cfg.QuotaBytes > 0 {
		size = func() engine.Size { return quotaSize(c) }
	}
	s := size()
	// etcd never reports zero, and JSON output would omit the field.
	inUse = max(s.InUse, 1)
	return max(s.Total, inUse), inUse
}

// LiveKeys returns the number of live keys on this node.
func (c *Core) LiveKeys() int64 {
	n, err := c.MVCC.Latest().Count(nil, nil)
	if err != nil {
		c.log.Warn("failed to count keys", zap.Error(err))
	}
	return n
}

// LowSpace says whether puts are refused because the disk has too little room.
func (c *Core) LowSpace() bool { return c.Store.LowSpace() }

// Defragment removes the garbage of compactions, and rewrites the engine so that what is deleted takes
// no room. Reads and writes go on meanwhile.
func (c *Core) Defragment(ctx context.Context) error {
	compacting{c}.flush(ctx)
	if c.cfg.QuotaBytes > 0 {
		defer c.Statistics.Settle(ctx)
	}
	return integrity.ClientError(c.engine.Defragment(ctx))
}
