package node

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/range/store"
)

// slowRound is etcd's default of --warning-apply-duration.
const slowRound = 100 * time.Millisecond

// measures are what a node measures of its own work, for the metrics. Everything
// is bound beforehand, so that measuring costs a few atomic additions.
type measures struct {
	write, commit    prometheus.Observer
	slowRounds       prometheus.Counter
	put, delete, txn outcomes
	step, compaction prometheus.Observer
	lastCompaction   prometheus.Gauge
	loads            loads
	stalls           stalls
	// all are the counters and histograms above.
	all []prometheus.Collector
}

// outcomes are the durations of one kind of write.
type outcomes struct{ failed, done prometheus.Observer }

// latencyBuckets are etcd's, in seconds: 1 ms to 8.192 s.
var latencyBuckets = prometheus.ExponentialBuckets(0.001, 2, 14)

// newMeasures makes the metrics. Names, labels and buckets are
// etcd's; a meaning that differs is in docs/reference/metrics.md.
func newMeasures() *measures {
	var all []prometheus.Collector
	histogram := func(name, help string, buckets []float64) prometheus.Observer {
		h := prometheus.NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets})
		all = append(all, h)
		return h
	}
	m := &measures{
		write: histogram("etcd_disk_wal_write_duration_seconds", "The latency distributions of write called by WAL.", latencyBuckets),
		commit: histogram("etcd_disk_backend_commit_duration_seconds",
			"The latency distributions of commit called by backend.", latencyBuckets),
		step: histogram("etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
			"Bucketed histogram of db compaction pause duration.", prometheus.ExponentialBuckets(1, 2, 13)),
		compaction: histogram("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
			"Bucketed histogram of db compaction total duration.", prometheus.ExponentialBuckets(100, 2, 14)),
		slowRounds: prometheus.NewCounter(prometheus.CounterOpts{Name: "etcd_server_slow_apply_total",
			Help: "The total number of slow apply requests (likely overloaded from slow disk)."}),
		lastCompaction: prometheus.NewGauge(prometheus.GaugeOpts{Name: "etcd_debugging_mvcc_db_compaction_last",
			Help: "The unix time of the last db compaction. Resets to 0 on start."}),
	}
	apply := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "etcd_server_apply_duration_seconds", Buckets: prometheus.ExponentialBuckets(0.0001, 2, 20),
		Help: "The latency distributions of v2 apply called by backend.",
	}, []string{"version", "op", "success"})
	bind := func(op string) outcomes {
		return outcomes{apply.WithLabelValues("v3", op, "false"), apply.WithLabelValues("v3", op, "true")}
	}
	m.put, m.delete, m.txn = bind("Put"), bind("DeleteRange"), bind("Txn")
	m.all = append(all, apply, m.slowRounds, m.lastCompaction)
	return m
}

// exportData exports what a member measures of its data.
func (n *Node) exportData() {
	c, backups := n.core, &backupCollector{front: n.core.Frontend}
	n.metrics.Registry().MustRegister(c.measures.all...)
	n.export(c.collectEngine, c.collectRanges, c.collectLoad, c.collectScrub, c.collectSequencer, backups.collect)
}

// timings takes the store's times, and passes those of its syncs to the monitor of the load.
func (m *measures) timings(load *monitor.Monitor) store.Timings {
	return store.Timings{
		Write: func(d time.Duration) { m.write.Observe(d.Seconds()) },
		Commit: func(d time.Duration) {
			m.commit.Observe(d.Seconds())
			load.Synced(d)
		},
		Round: func(d time.Duration) {
			if d > slowRound {
				m.slowRounds.Inc()
			}
		},
	}
}

func (m *measures) stepped(d time.Duration) { m.step.Observe(float64(d.Milliseconds())) }

func (m *measures) compacted(d time.Duration) {
	m.compaction.Observe(float64(d.Milliseconds()))
	m.lastCompaction.Set(float64(time.Now().Unix()))
}

// Wrote takes a write that a range has answered.
func (m *measures) Wrote(rangeID uint64, req *mvcc.Request, took time.Duration, err error) {
	kind := &m.put
	switch {
	case req.DeleteRange != nil:
		kind = &m.delete
	case req.Txn != nil:
		kind = &m.txn
	}
	if err == nil {
		kind.done.Observe(took.Seconds())
	} else {
		kind.failed.Observe(took.Seconds())
	}
	load := m.loads.of(rangeID)
	load.writes.Add(1)
	load.writeNanoseconds.Add(int64(took))
}

// Read takes a view of a range that was closed.
func (m *measures) Read(rangeID uint64, took time.Duration) {
	load := m.loads.of(rangeID)
	load.reads.Add(1)
	load.readNanoseconds.Add(int64(took))
}

// ReadBytes takes bytes that were read of a range.
func (m *measures) ReadBytes(rangeID uint64, n int) { m.loads.of(rangeID).readBytes.Add(int64(n)) }
