package node

import (
	"strconv"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/internal/logging"
)

// stalls counts the times in which the engine makes all writers wait.
type stalls struct {
	mu    sync.Mutex
	count int
	total time.Duration
	began time.Time // zero: none is under way
}

// set notes that a stall begins or goes on, or that it has ended.
func (s *stalls) set(stalled bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case stalled && s.began.IsZero():
		s.began = time.Now()
		s.count++
	case !stalled && !s.began.IsZero():
		s.total += time.Since(s.began)
		s.began = time.Time{}
	}
}

// sum returns how many there were, and how long they took, the one under way
// included.
func (s *stalls) sum() (int, time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	total := s.total
	if !s.began.IsZero() {
		total += time.Since(s.began)
	}
	return s.count, total
}

// collectEngine exports the state of the engine, its data and its disk.
func (c *Core) collectEngine(s logging.Samples) {
	m := c.DB.Metrics()
	collectFsyncs(s, m.LogWriter.FsyncLatency)
	c.collectFigures(s, dataFigures{
		forgotten: c.MVCC.Forgotten(), liveKeys: c.LiveKeys(), removedVersions: c.MVCC.Removed(), walBytes: m.WAL.BytesWritten,
		loadedRanges: len(c.Ranges.Loaded()), leases: c.Placement.Leases(), store: c.Store.Stats(),
	})
	for i := range m.Levels {
		l, level := &m.Levels[i], strconv.Itoa(i)
		s.Gauge("hawser_engine_level_files", "SSTables in each level of the LSM tree.", float64(l.TablesCount), "level", level)
		s.Gauge("hawser_engine_level_bytes", "Size of the SSTables in each level of the LSM tree.", float64(l.TablesSize), "level", level)
		s.Gauge("hawser_engine_level_score", "Compaction score of each level of the LSM tree. Above 1, the level needs an LSM compaction.", l.Score, "level", level)
	}
	s.Gauge("hawser_engine_sublevels", "Sublevels of level 0, which bound the number of its SSTables that a read of one key searches.", float64(m.Levels[0].Sublevels))
	s.Gauge("hawser_engine_write_pressure", "How far flushes and LSM compactions are behind, from 0 to 16. Each step halves the write rate.", float64(c.WritePressure()))
	s.Gauge("hawser_replicas_arriving", "Local replicas that are catching up, while other nodes serve their ranges.", float64(c.Keyspace.Ranges.Arriving()))
	s.Gauge("hawser_engine_blob_bytes", "Size of the blob files, which hold large values.", float64(m.BlobFiles.LiveSize))
	s.Gauge("hawser_engine_compaction_debt_bytes", "Estimated backlog of LSM compactions.", float64(m.Compact.EstimatedDebt))
	s.Gauge("hawser_engine_compactions_running", "LSM compactions in progress.", float64(m.Compact.NumInProgress))
	s.Counter("hawser_engine_compactions_total", "Completed LSM compactions.", float64(m.Compact.Count))
	s.Gauge("hawser_engine_memtable_bytes", "Memory allocated to memtables.", float64(m.MemTable.Size))
	s.Gauge("hawser_engine_log_bytes", "Live data in the WAL, which a restart would replay.", float64(m.WAL.Size))
	s.Gauge("hawser_engine_log_obsolete_bytes", "Size of obsolete WAL files that are kept for reuse.", float64(m.WAL.ObsoletePhysicalSize))
	s.Gauge("hawser_engine_cache_bytes", "Memory in use by the block cache.", float64(m.BlockCache.Size))
	s.Counter("hawser_engine_cache_hits_total", "Block cache hits.", float64(m.BlockCache.Hits))
	s.Counter("hawser_engine_cache_misses_total", "Block cache misses.", float64(m.BlockCache.Misses))
	count, total := c.measures.stalls.sum()
	s.Counter("hawser_engine_write_stalls_total", "Write stalls, during which the engine blocks all writes.", float64(count))
	s.Counter("hawser_engine_write_stall_seconds_total", "Time spent in write stalls.", total.Seconds())
	pending := c.MVCC.PendingStats()
	s.Gauge("hawser_pending_deletions", "Large deletes whose tombstones and events are still being written. A delete counts once for each range in which it found keys.", float64(pending.Spans))
	s.Gauge("hawser_pending_deletion_keys", "Keys of large deletes whose tombstones are not yet written.", float64(pending.Keys))
	s.Gauge("hawser_pending_deletions_oldest_revision", "Revision of the oldest unfinished large delete, or 0.", float64(pending.Oldest))
	s.Gauge("hawser_pending_deletions_blocked", "Large deletes that corrupt keys block until the replica is replaced.", float64(pending.Blocked))
	if usage, err := c.cfg.Engine.FS.GetDiskUsage(c.engine.Dir()); err == nil && usage.TotalBytes > 0 {
		s.Gauge("hawser_disk_free_bytes", "Free space on the data directory's disk.", float64(usage.AvailBytes))
		s.Gauge("hawser_disk_total_bytes", "Size of the data directory's disk.", float64(usage.TotalBytes))
	}
}
