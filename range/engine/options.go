package engine

import (
	"errors"
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/mvcc"
)

// options are those of a node's engine: what the format of the rows asks for
// (mvcc.EngineOptions), and what a node adds.
func (e *Engine) options(c Config) (*pebble.Options, error) {
	fs := c.FS
	if c.NoSync {
		fs = noSync{fs}
	}
	e.spare = newSpareFS(fs, e.dir.path, c.Logger)
	e.pace = newPacer(c.Background)
	if c.Simulated {
		e.pace.sleep = func(time.Duration) {}
		e.pace.wal.now = func() time.Time { return time.Time{} }
	}
	l := newLogger(c.Logger)
	l.halter = &e.halter
	blobs := &blobFS{FS: pacedFS{markerFS{e.spare}, e.pace}, log: l}
	// A log holds less than the memtable, but a large write is not in that.
	var err error
	if e.logs, err = newLogFiles(blobs, e.dir.enginePath(), 2*c.MemTableBytes, &e.pace.wal); err != nil {
		return nil, fmt.Errorf("%s: %w", e.dir.path, err)
	}
	o := mvcc.EngineOptions(e.logs)
	fitLevels(o, e.ReserveBytes())
	o.Logger, o.EventListener = l, e.events(l)
	o.EventListener.FlushEnd = func(pebble.FlushInfo) { e.logs.changed.Notify() }
	e.cuts.configure(o)
	e.separation.enabled, e.separation.files = e.SeparatesValues, blobs
	e.separation.configure(o)
	new(indexCuts).configure(o)
	o.EventListener.WriteStallBegin = func(pebble.WriteStallBeginInfo) { c.Stalled(true) }
	o.EventListener.WriteStallEnd = func() { c.Stalled(false) }
	o.CacheSize, o.MaxOpenFiles = c.CacheBytes, c.MaxOpenFiles
	o.MemTableSize, o.MemTableStopWritesThreshold = uint64(c.MemTableBytes), maxMemTables
	setConcurrency(o, c.machine().LSMCompactions())
	o.Cleaner = newCleaner(pebble.ArchiveCleaner.Clean, e.logs)
	if !c.NoSync {
		if err := e.noteSyncs(c); err != nil {
			return nil, err
		}
	}
	if c.Tune != nil {
		c.Tune(o)
	}
	return o, nil
}

// setConcurrency allows so many LSM compactions at once. Pebble adds one for each step of level 0's
// depth or of its debt. With its default steps, writers would be throttled before a third began.
func setConcurrency(o *pebble.Options, most int) {
	o.CompactionConcurrencyRange = func() (lower, upper int) { return 1, most }
	o.Experimental.L0CompactionConcurrency = max(maxCalmSublevels/(most-1), 1)
	o.Experimental.CompactionDebtConcurrency = uint64(1 << 30 / (most - 1))
}

// noteSyncs begins to note how far the logs are synced. Where that cannot be
// written, as on a full disk, the engine works all the same.
func (e *Engine) noteSyncs(c Config) error {
	err := makeDir(c.FS, e.dir.enginePath())
	if err == nil {
		e.logs.synced, err = openSynced(c.FS, e.dir.enginePath(), e.dir.firstLog, c.Logger)
	}
	if err == nil {
		if err := e.dir.keepsNotes(); err != nil {
			c.Logger.Warn("failed to record that WAL sync marks exist; their loss would go undetected", zap.Error(err))
		}
		return nil
	}
	if errors.Is(err, ErrNewerFormat) {
		return fmt.Errorf("%s: %w", e.dir.path, err)
	}
	e.logs.synced = nil
	c.Logger.Warn("failed to write WAL sync marks; corruption at the end of the WAL may go undetected", zap.Error(err))
	return nil
}

// events logs what fails in the background, and has the engine rest before it tries
// again what there is no room for. It logs damage that the engine finds in a file; who was reading gets it as
// an error and stops what it concerns. Left to itself the engine would end the
// process, and with it every range whose data is good.
func (e *Engine) events(l logger) *pebble.EventListener {
	return &pebble.EventListener{
		BackgroundError: func(err error) {
			e.failed.Store(true)
			if errors.Is(err, pebble.ErrCancelledCompaction) { // an excise does this, and Pebble retries
				l.Infof("%s", err)
				return
			}
			l.Errorf("background error: %s", err)
			e.spare.failed(err)
		},
		DataCorruption: func(info pebble.DataCorruptionInfo) {
			if more, log := l.limit.AllowCounted("damaged file "+info.Path, l.now()); log {
				l.zap.Errorw("damaged file", "path", info.Path, "bounds", info.Bounds.String(),
					"error", info.Details.Error(), "repeated", more)
			}
		},
	}
}
