package node

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/keys"
)

// This file repairs a corrupt revision index. It does so at a start, when nothing else uses it.

// suspectIndexKey is an empty row that asks the next start to check the revision index.
var suspectIndexKey = keys.Node("suspect-index")

// mayRebuildIndex is false while an earlier release could open the directory, since it would not
// notice an interrupted rebuild.
func (c *Core) mayRebuildIndex() bool {
	return !c.diskless() && placementpb.Version(c.engine.ClusterVersion()) >= placementpb.Version2
}

// suspectIndex has the next start check the revision index.
func (c *Core) suspectIndex() {
	if !c.mayRebuildIndex() || c.indexSuspected.Swap(true) {
		return
	}
	if err := c.engine.Fault.Write(func() error { return c.DB.Set(suspectIndexKey, nil, pebble.Sync) }); err != nil {
		c.indexSuspected.Store(false) // the next finding tries again
		return
	}
	c.log.Warn("the revision index may be corrupt; restart this node to check and rebuild it")
}

// openMVCC opens the store. It repairs the revision index first if that is suspect, or if the
// store does not open without.
func (c *Core) openMVCC() (err error) {
	switch _, closer, err := c.DB.Get(suspectIndexKey); {
	case err == nil:
		if err := errors.Join(closer.Close(), c.repairIndex()); err != nil {
			return err
		}
		// After a failed rebuild the row stays, so that the next start tries again.
		if !c.damagedElsewhere.Load() {
			if err := c.DB.Delete(suspectIndexKey, pebble.Sync); err != nil {
				return err
			}
		}
	case !errors.Is(err, pebble.ErrNotFound):
		return err
	}
	if c.MVCC, err = mvcc.Open(c.DB, c.cfg.MVCC); !isDamage(err) || !c.mayRebuildIndex() || c.damagedElsewhere.Load() {
		return err
	}
	if err := c.repairIndex(); err != nil {
		return err
	}
	if c.indexRebuilt {
		c.MVCC, err = mvcc.Open(c.DB, c.cfg.MVCC)
	}
	return err
}

// repairIndex rebuilds the revision index if it is corrupt. Corruption that prevents this is no
// error: the node then serves what it can, as before.
func (c *Core) repairIndex() error {
	err := mvcc.CheckIndex(c.DB)
	if !isDamage(err) {
		return err
	}
	c.log.Warn("rebuilding the corrupt revision index; this reads all data twice", zap.Error(err))
	switch err = mvcc.RebuildIndex(c.DB, c.engine); {
	case err == nil:
		c.indexRebuilt = true
		c.log.Info("rebuilt the revision index")
	case isDamage(err):
		c.damagedElsewhere.Store(true)
		c.log.Error("cannot rebuild the revision index; restart this node once its corrupt replicas have been replaced; "+
			"if this repeats, replace it with 'etcdctl member remove' and 'etcdctl member add', or restore a single node from a backup", zap.Error(err))
	default:
		return err
	}
	return nil
}
