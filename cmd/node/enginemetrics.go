package node

import (
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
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

// engineCollector gives the state of the engine and its disk.
type engineCollector struct{ c *Core }

func engineDesc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("hawser_"+name, help, labels, nil)
}

var (
	descLevelFiles   = engineDesc("engine_level_files", "SSTables in each level of the LSM tree.", "level")
	descLevelBytes   = engineDesc("engine_level_bytes", "Size of the SSTables in each level of the LSM tree.", "level")
	descLevelScore   = engineDesc("engine_level_score", "Compaction score of each level of the LSM tree. Above 1, the level needs an LSM compaction.", "level")
	descSublevels    = engineDesc("engine_sublevels", "Sublevels of level 0, which bound the number of its SSTables that a read of one key searches.")
	descPressure     = engineDesc("engine_write_pressure", "How far flushes and LSM compactions are behind, from 0 to 16. Each step halves the write rate.")
	descArriving     = engineDesc("replicas_arriving", "Local replicas that are catching up, while other nodes serve their ranges.")
	descBlobBytes    = engineDesc("engine_blob_bytes", "Size of the blob files, which hold large values.")
	descDebt         = engineDesc("engine_compaction_debt_bytes", "Estimated backlog of LSM compactions.")
	descCompacting   = engineDesc("engine_compactions_running", "LSM compactions in progress.")
	descCompactions  = engineDesc("engine_compactions_total", "Completed LSM compactions.")
	descMemtables    = engineDesc("engine_memtable_bytes", "Memory allocated to memtables.")
	descLogFiles     = engineDesc("engine_log_bytes", "Live data in the WAL, which a restart would replay.")
	descRecycled     = engineDesc("engine_log_obsolete_bytes", "Size of obsolete WAL files that are kept for reuse.")
	descCacheBytes   = engineDesc("engine_cache_bytes", "Memory in use by the block cache.")
	descCacheHits    = engineDesc("engine_cache_hits_total", "Block cache hits.")
	descCacheMisses  = engineDesc("engine_cache_misses_total", "Block cache misses.")
	descStalls       = engineDesc("engine_write_stalls_total", "Write stalls, during which the engine blocks all writes.")
	descStallSeconds = engineDesc("engine_write_stall_seconds_total", "Time spent in write stalls.")
	descPending      = engineDesc("pending_deletions", "Large deletes whose tombstones and events are still being written. A delete counts once for each range in which it found keys.")
	descPendingKeys  = engineDesc("pending_deletion_keys", "Keys of large deletes whose tombstones are not yet written.")
	descPendingFrom  = engineDesc("pending_deletions_oldest_revision", "Revision of the oldest unfinished large delete, or 0.")
	descBlocked      = engineDesc("pending_deletions_blocked", "Large deletes that corrupt keys block until the replica is replaced.")
	descDiskFree     = engineDesc("disk_free_bytes", "Free space on the data directory's disk.")
	descDiskTotal    = engineDesc("disk_total_bytes", "Size of the data directory's disk.")
)

// Describe tells what there is.
func (e engineCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		descLevelFiles, descLevelBytes, descLevelScore, descSublevels, descDebt, descCompacting, descCompactions, descMemtables,
		descLogFiles, descRecycled, descCacheBytes, descCacheHits, descCacheMisses, descStalls, descStallSeconds, descDiskFree, descDiskTotal,
		descPressure, descArriving, descBlobBytes, descPending, descPendingKeys, descPendingFrom, descBlocked,
	} {
		ch <- d
	}
}

// Collect reads the engine.
func (e engineCollector) Collect(ch chan<- prometheus.Metric) {
	send := func(kind prometheus.ValueType, d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, kind, v, labels...)
	}
	gauge, counter := prometheus.GaugeValue, prometheus.CounterValue
	m := e.c.DB.Metrics()
	for i := range m.Levels {
		l, level := &m.Levels[i], strconv.Itoa(i)
		send(gauge, descLevelFiles, float64(l.TablesCount), level)
		send(gauge, descLevelBytes, float64(l.TablesSize), level)
		send(gauge, descLevelScore, l.Score, level)
	}
	send(gauge, descSublevels, float64(m.Levels[0].Sublevels))
	send(gauge, descPressure, float64(e.c.WritePressure()))
	send(gauge, descArriving, float64(e.c.Keyspace.Ranges.Arriving()))
	send(gauge, descBlobBytes, float64(m.BlobFiles.LiveSize))
	send(gauge, descDebt, float64(m.Compact.EstimatedDebt))
	send(gauge, descCompacting, float64(m.Compact.NumInProgress))
	send(counter, descCompactions, float64(m.Compact.Count))
	send(gauge, descMemtables, float64(m.MemTable.Size))
	send(gauge, descLogFiles, float64(m.WAL.Size))
	send(gauge, descRecycled, float64(m.WAL.ObsoletePhysicalSize))
	send(gauge, descCacheBytes, float64(m.BlockCache.Size))
	send(counter, descCacheHits, float64(m.BlockCache.Hits))
	send(counter, descCacheMisses, float64(m.BlockCache.Misses))
	count, total := e.c.measures.stalls.sum()
	send(counter, descStalls, float64(count))
	send(counter, descStallSeconds, total.Seconds())
	pending := e.c.MVCC.PendingStats()
	send(gauge, descPending, float64(pending.Spans))
	send(gauge, descPendingKeys, float64(pending.Keys))
	send(gauge, descPendingFrom, float64(pending.Oldest))
	send(gauge, descBlocked, float64(pending.Blocked))
	if usage, err := e.c.cfg.Engine.FS.GetDiskUsage(e.c.engine.Dir()); err == nil && usage.TotalBytes > 0 {
		send(gauge, descDiskFree, float64(usage.AvailBytes))
		send(gauge, descDiskTotal, float64(usage.TotalBytes))
	}
}
