package integrity

import (
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/host"
)

// suspectIndexKey is an empty row that asks the next start to check the revision index.
var suspectIndexKey = durable.NodeKey("suspect-index")

// Index repairs a corrupt revision index. A start does what the running node has left undone.
type Index struct {
	engine *engine.Engine
	log    *zap.Logger
	// suspected is true once the row is stored.
	suspected atomic.Bool
	// lost is true from a reader's finding until the rebuild, and beyondRepair after a failed one.
	lost, rebuilt, beyondRepair atomic.Bool
	// wake asks for a check, and restored tells of a rebuild.
	wake, restored background.Signal
}

// Rebuilt reports whether the index was rebuilt at this start or since.
func (x *Index) Rebuilt() bool { return x.rebuilt.Load() }

// Suspect has the index checked, by the next start if need be.
func (x *Index) Suspect() {
	defer x.wake.Notify()
	if x.suspected.Swap(true) {
		return
	}
	if err := x.engine.Fault.Write(func() error { return x.engine.DB.Set(suspectIndexKey, nil, pebble.Sync) }); err != nil {
		x.suspected.Store(false) // the next finding tries again
		return
	}
	x.log.Warn("the revision index may be corrupt; checking it")
}

// OpenStore opens the engine's store. It repairs the index first if that is suspect, or if the
// store does not open without.
func (x *Index) OpenStore(node mvcc.Host, opts mvcc.Options) (*mvcc.Store, error) {
	db := x.engine.DB
	_, suspect, err := pebblerow.Get(db, suspectIndexKey)
	if suspect && err == nil {
		// After a failed rebuild the row stays, so that the next start tries again.
		if err = x.repair(); err == nil && !x.beyondRepair.Load() {
			err = db.Delete(suspectIndexKey, pebble.Sync)
		}
	}
	if err != nil {
		return nil, err
	}
	store, err := mvcc.Open(db, node, opts)
	if !host.IsDamage(err) || x.beyondRepair.Load() {
		return store, err
	}
	if err := x.repair(); err != nil {
		return nil, err
	}
	if !x.rebuilt.Load() {
		return nil, err
	}
	return mvcc.Open(db, node, opts)
}

// repair rebuilds the index if it is corrupt. Corruption that prevents this is no error: the node
// then serves what it can, as before.
func (x *Index) repair() error {
	err := mvcc.CheckIndex(x.engine.DB)
	if !host.IsDamage(err) {
		return err
	}
	x.log.Warn("rebuilding the corrupt revision index; this reads all data twice", zap.Error(err))
	switch err = mvcc.RebuildIndex(x.engine.DB, x.engine); {
	case err == nil:
		x.rebuilt.Store(true)
		x.log.Info("rebuilt the revision index")
	case host.IsDamage(err):
		x.giveUp(err)
	default:
		return err
	}
	return nil
}

func (x *Index) giveUp(err error) {
	x.beyondRepair.Store(true)
	x.log.Error("cannot rebuild the revision index until this node's corrupt replicas have been replaced; run 'hawser range check'; "+
		"if this repeats, replace the node with 'etcdctl member remove' and 'etcdctl member add', or restore a single node from a backup", zap.Error(err))
}
