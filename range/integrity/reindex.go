package integrity

import (
	"time"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/range/host"
)

// reindexPause, and reindexRest times as long as an attempt took, pass before the next. Corruption
// that no rebuild cures may be reported again and again.
const (
	reindexPause = time.Second
	reindexRest  = 10
)

// IndexLost records that a reader has found the revision index corrupt, and has it rebuilt.
func (m *Monitor) IndexLost(err error) {
	m.Index.lost.Store(true)
	m.detected("the revision index; watch history is read from other nodes", err)
}

// CompactionStopped records that corruption has stopped the compactor, and waits for a rebuild of
// the revision index. It reports whether the task should go on.
func (m *Monitor) CompactionStopped(t *background.Task, err error) bool {
	m.compactionStopped.Store(true)
	m.detected("compaction, which has stopped", err)
	if !t.Wait(&m.Index.restored, background.Forever) {
		return false
	}
	m.compactionStopped.Store(false)
	return true
}

// reindex repairs the revision index of a running node whenever it is suspect.
func (m *Monitor) reindex(t *background.Task) {
	for x := &m.Index; t.Wait(&x.wake, background.Forever); {
		began := t.Now()
		switch err := m.engine.Fault.Write(func() error { return m.rebuildIndex(t) }); {
		case t.Stopped() || m.engine.Fault.Err() != nil:
			return
		case host.IsDamage(err):
			x.giveUp(err)
		case err != nil:
			m.log.Warn("failed to rebuild the revision index; retrying", zap.Error(err))
			x.wake.Notify()
		}
		t.Sleep(reindexPause + reindexRest*t.Now().Sub(began))
	}
}

// rebuildIndex rebuilds the index if it is corrupt.
func (m *Monitor) rebuildIndex(t *background.Task) error {
	x, store := &m.Index, mvcc.Reindexer{Store: m.cfg.Store, Pause: pauseOf(t, m.engine.Breaks())}
	if !x.lost.Load() && !x.beyondRepair.Load() {
		if err := store.Check(); !host.IsDamage(err) {
			return err
		}
	}
	m.log.Warn("rebuilding the corrupt revision index; this reads all data twice")
	m.Mismatches.add(mvcc.MismatchEvents)
	m.cfg.UseIndex(false)
	if err := store.Rebuild(m.engine); err != nil {
		return err
	}
	m.rescue.note()
	if err := m.engine.DB.Delete(suspectIndexKey, pebble.Sync); err != nil {
		return err
	}
	x.suspected.Store(false)
	x.lost.Store(false)
	x.beyondRepair.Store(false)
	m.cfg.UseIndex(true)
	x.restored.Notify()
	x.rebuilt.Store(true)
	m.log.Info("rebuilt the revision index")
	return nil
}
