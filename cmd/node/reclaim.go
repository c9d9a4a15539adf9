package node

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/range/engine"
)

// reclaimInterval is how often the node looks whether much of the engine is deleted. The
// engine's estimates follow a flush by less.
const reclaimInterval = time.Second

// reclaim has the engine free what compactions of the keyspace have removed, until
// the node stops.
func (n *Node) reclaim() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		<-n.stopping
		cancel()
	}()
	t := time.NewTicker(reclaimInterval)
	defer t.Stop()
	r := engine.NewReclaimer(n.cfg.QuotaBackendBytes)
	var failing episode
	for {
		select {
		case <-n.stopping:
			return
		case <-t.C:
		}
		err := n.core.reclaimStep(ctx, r)
		if failing.begins(err) && ctx.Err() == nil && n.core.Err() == nil {
			// Nothing depends on the merge, and without room it cannot be done: the node
			// tries it again.
			n.log.Warn("LSM compaction failed to reclaim disk space", zap.Error(err))
		}
	}
}

// reclaimStep does what is due.
func (c *Core) reclaimStep(ctx context.Context, r *engine.Reclaimer) error {
	if r.WantsRaftLogCompaction(c.Ranges.LogBytes()) {
		if err := c.engine.CompactRaftLogs(ctx); err != nil {
			return err
		}
	}
	low := c.wantsRoom()
	if removed := c.Compactor.Removed(); r.WantsFlush(c.engine.Size(), removed, low) {
		if err := c.engine.Flush(ctx); err != nil {
			return err
		}
		r.Flushed(removed)
	}
	size := c.engine.Size()
	if r.WantsTrim(size) {
		err := c.engine.Trim(ctx)
		after := c.engine.Size()
		r.Trimmed(size, after)
		if size = after; err != nil {
			return err
		}
	}
	if !r.WantsMerge(size, low) {
		return nil
	}
	began := time.Now()
	if err := c.engine.Merge(ctx); err != nil {
		return err
	}
	after, took := c.engine.Size(), time.Since(began)
	r.Merged(after, int(took/reclaimInterval))
	c.log.Info("LSM compaction reclaimed disk space", zap.Int64("total-bytes-before", size.Total),
		zap.Int64("total-bytes", after.Total), zap.Int64("in-use-bytes", after.InUse), zap.Duration("took", took))
	return nil
}
