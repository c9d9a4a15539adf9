package node

import (
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/placement/sequencer"
	"github.com/hawser-kv/hawser/range/store"
)

// dataFigures are those of a member's data that a standalone proxy exports too, as zeros.
type dataFigures struct {
	forgotten, liveKeys       int64
	removedVersions, walBytes uint64
	loadedRanges              int
	leases                    sequencer.LeaseStats
	store                     store.Stats
}

// collectFigures exports the figures of a server's watches and data.
func (f *Frontend) collectFigures(out logging.Samples, d dataFigures) {
	_, compacted := f.Frontier.Revision()
	out.Gauge("etcd_debugging_mvcc_compact_revision", "The revision of the last compaction in store.", float64(max(compacted, d.forgotten, 0)))
	out.Counter("etcd_debugging_mvcc_db_compaction_keys_total", "Total number of db keys compacted.", float64(d.removedVersions))
	out.Counter("etcd_debugging_lease_granted_total", "The total number of granted leases.", float64(d.leases.Granted))
	out.Counter("etcd_debugging_lease_renewed_total", "The number of renewed leases seen by the leader.", float64(d.leases.Renewed))
	out.Counter("etcd_debugging_lease_revoked_total", "The total number of revoked leases.", float64(d.leases.Revoked))
	out.Counter("etcd_debugging_server_lease_expired_total", "The total number of expired leases.", float64(d.leases.Expired))
	out.Gauge("hawser_leases", "Leases in the cluster. 0 except on the sequencer's node.", float64(d.leases.Leases))
	out.Gauge("hawser_leases_expired", "Expired leases that are not yet revoked. 0 except on the sequencer's node.", float64(d.leases.Waiting))
	out.Gauge("etcd_disk_wal_write_bytes_total", "Total number of bytes written in WAL.", float64(d.walBytes)) // a gauge in etcd, too
	out.Counter("hawser_store_rounds_total", "Rounds run by the workers. A round processes the pending Raft work of many ranges as one batch.", float64(d.store.Rounds))
	out.Counter("hawser_store_commits_total", "Engine batches committed by the workers.", float64(d.store.Commits))
	out.Counter("hawser_store_syncs_total", "WAL syncs requested by the workers.", float64(d.store.Syncs))
	if dir := f.Router.Directory(); dir != nil {
		out.Gauge("hawser_ranges", "Ranges in the cluster.", float64(dir.Len()))
		out.Gauge("hawser_ranges_loaded", "Replicas on this node that are loaded in memory.", float64(d.loadedRanges))
		out.Gauge("etcd_debugging_mvcc_keys_total", "Keys in the ranges that this node stores.", float64(d.liveKeys))
	}
	watches := f.Watch.Stats()
	out.Gauge("etcd_debugging_mvcc_pending_events_total", "Total number of pending events to be sent.", float64(f.Watch.PendingEvents()))
	out.Gauge("etcd_debugging_mvcc_watch_stream_total", "Total number of watch streams.", float64(watches.Streams))
	out.Gauge("etcd_debugging_mvcc_watcher_total", "Total number of watchers.", float64(watches.Watchers))
	out.Gauge("etcd_debugging_mvcc_slow_watcher_total", "Total number of unsynced slow watchers.", float64(watches.Behind))
	out.Gauge("hawser_watch_remote_feeds", "Ranges whose events this server receives from other nodes: mostly the watched ones that it does not store.", float64(f.Keyspace.Feeds.Count()))
	out.Counter("hawser_watch_history_reads_total", "Scans of the revision index for lagging watchers. Watchers at similar positions share a scan.", float64(watches.Reads))
	out.Counter("hawser_watch_history_rows_total", "Rows of the revision index scanned for lagging watchers.", float64(watches.ReadRows))
}

// collectFsyncs exports a histogram in nanoseconds, which may be nil, in etcd's buckets. What lies
// between a bound of etcd's and the next one below it of the source counts into
// the next bucket, so nothing looks faster than it was.
func collectFsyncs(out logging.Samples, h prometheus.Histogram) {
	var m dto.Metric
	if h == nil || h.Write(&m) != nil {
		return
	}
	counts := make(map[float64]uint64, len(latencyBuckets))
	for _, bound := range latencyBuckets {
		counts[bound] = 0
		for _, b := range m.GetHistogram().GetBucket() {
			if b.GetUpperBound() <= bound*1e9 {
				counts[bound] = max(counts[bound], b.GetCumulativeCount())
			}
		}
	}
	desc := prometheus.NewDesc("etcd_disk_wal_fsync_duration_seconds", "The latency distributions of fsync called by WAL.", nil, nil)
	out <- prometheus.MustNewConstHistogram(desc, m.GetHistogram().GetSampleCount(), m.GetHistogram().GetSampleSum()/1e9, counts)
}
