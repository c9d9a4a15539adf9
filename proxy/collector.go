package proxy

import (
	"context"
	"os"
	"runtime"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// clusterMinor is the label of etcd_cluster_version: etcd gives major.minor.
const clusterMinor = "3.7"

// collect reads what is known at the moment of a scrape. Only the busiest loaded replicas have metrics of their own.
func (c *Config) collect(out logging.Samples) {
	out.Gauge("etcd_server_version", "Which version is running. 1 for 'server_version' label with current version.", 1, "server_version", EtcdVersion)
	out.Gauge("etcd_cluster_version", "Which version is running. 1 for 'cluster_version' label with current cluster version", 1, "cluster_version", clusterMinor)
	out.Gauge("etcd_server_go_version", "Which Go version server is running with. 1 for 'server_go_version' label with current version.", 1, "server_go_version", runtime.Version())
	out.Gauge("etcd_server_id", "Server or member ID in hexadecimal format. 1 for 'server_id' label with current ID.", 1, "server_id", strconv.FormatUint(c.MemberID, 16))
	out.Gauge("hawser_build_info", "Always 1. The label is the version of Hawser.", 1, "version", c.Version)

	leader := c.Meta.Leader()
	committed, applied := c.Meta.Indexes()
	out.Flag("etcd_server_has_leader", "Whether or not a leader exists. 1 is existence, 0 is not.", leader != 0)
	out.Flag("etcd_server_is_leader", "Whether or not this member is a leader. 1 if is, 0 otherwise.", leader == c.MemberID)
	out.Flag("etcd_server_is_learner", "Whether or not this member is a learner. 1 if is, 0 otherwise.", c.Members.IsLearner())
	out.Gauge("etcd_server_proposals_committed_total", "Committed entries of the meta group. The entries of ranges are not counted.", float64(committed))
	out.Gauge("etcd_server_proposals_applied_total", "Applied entries of the meta group. The entries of ranges are not counted.", float64(applied))
	out.Gauge("etcd_server_proposals_pending", "Writes in flight on this node.", float64(c.Router.PendingWrites()))
	out.Gauge("hawser_requests_pending", "Requests in flight in this server's router.", float64(c.Router.Pending()))
	held, _ := c.Router.Responses().Held()
	out.Gauge("hawser_responses_held_bytes", "Memory held by large responses that are not yet sent.", float64(held))

	size, inUse := c.Storage.Size()
	out.Gauge("etcd_mvcc_db_total_size_in_bytes", "Total size of the underlying database physically allocated in bytes.", float64(size))
	out.Gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "Total size of the underlying database logically in use in bytes.", float64(inUse))
	out.Gauge("etcd_debugging_mvcc_current_revision", "The current revision of store.", float64(c.Router.LocalRevision()))
	for _, a := range c.shownAlarms() {
		out.Gauge("etcd_debugging_server_alarms", "1 for each active alarm, by member and type.", 1, "server_id", strconv.FormatUint(a.MemberID, 16), "alarm_type", a.Alarm.String())
	}
	damaged, _ := c.Storage.Damaged()
	out.Gauge("hawser_ranges_damaged", "Replicas on this node that are stopped because of corruption.", float64(len(damaged)))
	if used, limit, err := fileDescriptors(); err == nil {
		out.Gauge("os_fd_used", "The number of used file descriptors.", float64(used))
		out.Gauge("os_fd_limit", "The file descriptor limit.", float64(limit))
	}
	c.collectAdmission(out)
	c.collectRouter(out)
	c.collectAuth(out)
	c.collectStats(out, size)
	c.collectRanges(out)
}

func (c *Config) collectAuth(out logging.Samples) {
	g := c.Guard
	v := g.auth.View()
	out.Gauge("etcd_debugging_auth_revision", "The current revision of auth store.", float64(v.Revision()))
	out.Flag("hawser_auth_enabled", "1 if authentication is enabled.", v.Enabled())
	out.Counter("hawser_auth_refusals_total", "Requests rejected for a missing token, an invalid token or a lack of permission.", float64(g.denied.Load()))
	out.Counter("hawser_auth_rechecks_total", "Requests authorized again because users, roles or permissions changed while they ran.", float64(g.stale.Load()))
	out.Gauge("hawser_auth_tokens", "Simple tokens held by this server.", float64(g.tokens.Len()))
	checked := func(right string, n uint64) {
		out.Counter("hawser_auth_passwords_checked_total", "Password checks, by whether the password was right.", float64(n), "right", right)
	}
	s := c.Passwords.Stats()
	checked("true", s.Checked-s.Wrong)
	checked("false", s.Wrong)
	out.Counter("hawser_auth_passwords_refused_total", "Logins rejected because too many password checks were queued.", float64(s.Refused))
	out.Gauge("hawser_auth_passwords_waiting", "Logins and password changes queued for hashing.", float64(s.Waiting))
}

// fileDescriptors returns how many this process has and may have. An error
// where the system has no /proc.
func fileDescriptors() (used int, limit uint64, err error) {
	open, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return 0, 0, err
	}
	var r syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &r); err != nil {
		return 0, 0, err
	}
	return len(open) - 1, r.Cur, nil // one of them was for reading the directory
}

func (c *Config) collectRouter(out logging.Samples) {
	s := c.Router.Stats()
	out.Counter("etcd_server_slow_read_indexes_total", "Reads that waited for a range.", float64(s.SlowReads))
	out.Counter("etcd_server_read_indexes_failed_total", "Queries for a read revision that the sequencer did not answer.", float64(s.FailedQueries))
	out.Counter("hawser_router_transactions_total", "Attempts at multi-range transactions, including retries.", float64(s.Transactions))
	out.Counter("hawser_router_rereads_total", "Writes that changed nothing and were served as reads.", float64(s.Rereads))
	retries := func(kind string, n uint64) {
		out.Counter("hawser_router_retries_total", "Internal retries by kind: read, write, transaction, room (waited for response memory) or unavailable (waited for a range).", float64(n), "kind", kind)
	}
	retries("transaction", s.TransactionRetries)
	retries("write", s.WriteRetries)
	retries("read", s.ReadRetries)
	retries("room", s.RoomWaits)
	retries("unavailable", s.OutageWaits)
	out.Counter("hawser_router_deposits_total", "Deposits: large effects of a multi-range transaction that were sent to their range instead of through the sequencer.", float64(s.Deposits))
	out.Counter("hawser_router_deposits_rejected_total", "Deposits whose transaction was rejected, because a link was full or too little time was left.", float64(s.RejectedDeposits))
	fallbacks := func(reason string, n uint64) {
		out.Counter("hawser_router_deposit_fallbacks_total", "Large effects that went through the sequencer, by reason: the deposit failed, had a timeout or met an unavailable range, or none was sent (too-large, delete).", float64(n), "reason", reason)
	}
	f := s.DepositFallbacks
	fallbacks("failed", f.Failed)
	fallbacks("timeout", f.Timeout)
	fallbacks("unavailable", f.Unavailable)
	fallbacks("too-large", f.TooLarge)
	fallbacks("delete", f.Delete)
}

func (c *Config) collectStats(out logging.Samples, size int64) {
	s := c.Storage.Stats()
	out.Gauge("etcd_debugging_mvcc_compact_revision", "The revision of the last compaction in store.", float64(s.Compacted))
	quota := float64(c.QuotaBytes)
	if quota <= 0 {
		quota = float64(size) + max(float64(s.DiskFree)-float64(s.ReserveBytes), 0)
	}
	if c.QuotaBytes > 0 || s.DiskFree > 0 || s.DiskFreeKnown {
		out.Gauge("etcd_server_quota_backend_bytes", "The storage quota. Without one, the size at which the disk is full, less the reserve.", quota)
	}
	out.Gauge("etcd_debugging_mvcc_pending_events_total", "Total number of pending events to be sent.", float64(s.PendingEvents))
	out.Counter("etcd_debugging_mvcc_db_compaction_keys_total", "Total number of db keys compacted.", float64(s.RemovedVersions))
	out.Counter("etcd_debugging_lease_granted_total", "The total number of granted leases.", float64(s.LeasesGranted))
	out.Counter("etcd_debugging_lease_renewed_total", "The number of renewed leases seen by the leader.", float64(s.LeasesRenewed))
	out.Counter("etcd_debugging_lease_revoked_total", "The total number of revoked leases.", float64(s.LeasesRevoked))
	out.Counter("etcd_debugging_server_lease_expired_total", "The total number of expired leases.", float64(s.LeasesExpired))
	out.Gauge("hawser_leases", "Leases in the cluster. 0 except on the sequencer's node.", float64(s.Leases))
	out.Gauge("hawser_leases_expired", "Expired leases that are not yet revoked. 0 except on the sequencer's node.", float64(s.ExpiredLeases))
	out.Gauge("etcd_debugging_mvcc_watch_stream_total", "Total number of watch streams.", float64(s.WatchStreams))
	out.Gauge("etcd_debugging_mvcc_watcher_total", "Total number of watchers.", float64(s.Watchers))
	out.Gauge("etcd_debugging_mvcc_slow_watcher_total", "Total number of unsynced slow watchers.", float64(s.SlowWatchers))
	out.Gauge("etcd_disk_wal_write_bytes_total", "Total number of bytes written in WAL.", float64(s.WALBytes)) // a gauge in etcd, too
	out.Gauge("hawser_watch_remote_feeds", "Ranges whose events this server receives from other nodes: mostly the watched ones that it does not store.", float64(s.Feeds))
	out.Counter("hawser_watch_history_reads_total", "Scans of the revision index for lagging watchers. Watchers at similar positions share a scan.", float64(s.HistoryReads))
	out.Counter("hawser_watch_history_rows_total", "Rows of the revision index scanned for lagging watchers.", float64(s.HistoryRows))
	out.Counter("hawser_store_rounds_total", "Rounds run by the workers. A round processes the pending Raft work of many ranges as one batch.", float64(s.Rounds))
	out.Counter("hawser_store_commits_total", "Engine batches committed by the workers.", float64(s.Commits))
	out.Counter("hawser_store_syncs_total", "WAL syncs requested by the workers.", float64(s.Syncs))
	if s.FsyncNanoseconds != nil {
		if m, err := fsyncSeconds(s.FsyncNanoseconds); err == nil {
			out <- m
		}
	}
}

// fsyncSeconds puts a histogram in nanoseconds into etcd's buckets. What lies
// between a bound of etcd's and the next one below it of the source counts into
// the next bucket, so nothing looks faster than it was.
func fsyncSeconds(h prometheus.Histogram) (prometheus.Metric, error) {
	var m dto.Metric
	if err := h.Write(&m); err != nil {
		return nil, err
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
	return prometheus.NewConstHistogram(desc, m.GetHistogram().GetSampleCount(), m.GetHistogram().GetSampleSum()/1e9, counts)
}

// askRanges is how long one scrape waits for the workers of all its ranges. Without their
// answers, as while the disk stands still, it has everything else.
const askRanges = time.Second

func (c *Config) collectRanges(out logging.Samples) {
	dir := c.Router.Directory()
	if dir == nil {
		return
	}
	loaded := c.Storage.Loaded()
	out.Gauge("hawser_ranges", "Ranges in the cluster.", float64(dir.Len()))
	out.Gauge("hawser_ranges_loaded", "Replicas on this node that are loaded in memory.", float64(len(loaded)))
	out.Gauge("etcd_debugging_mvcc_keys_total", "Keys in the ranges that this node stores.", float64(c.Storage.LiveKeys()))
	loaded = slices.DeleteFunc(c.Storage.BusiestRanges(), func(id uint64) bool { return !slices.Contains(loaded, id) })
	ctx, cancel := context.WithTimeout(context.Background(), askRanges)
	defer cancel()
	for _, id := range loaded {
		label := strconv.FormatUint(id, 10)
		info := adminpb.RangeInfo{Desc: dir.ByID(id)}
		if info.Desc == nil {
			continue // begun here, its cut is still to come
		}
		c.Storage.Info(id, &info)
		out.Gauge("hawser_range_resolved_revision", "Revision up to which the replica has applied every write. Busiest ranges only.", float64(info.Resolved), "range", label)
		out.Gauge("hawser_range_live_keys", "Live keys in the range. Busiest ranges only.", float64(info.LiveKeys), "range", label)
		out.Gauge("hawser_range_bytes", "Uncompressed size of the range, including old versions. Busiest ranges only.", float64(info.ApproximateBytes), "range", label)
		if raft := c.Storage.Raft(ctx, id); raft != nil {
			out.Gauge("hawser_range_raft_term", "Raft term of the replica. Busiest ranges only.", float64(raft.Term), "range", label)
			out.Gauge("hawser_range_raft_applied_index", "Last Raft index that the replica has applied. Busiest ranges only.", float64(raft.AppliedIndex), "range", label)
			out.Gauge("hawser_range_queued_writes", "Writes queued for evaluation, a latch or a revision. Busiest ranges only.", float64(raft.Queued), "range", label)
			out.Gauge("hawser_range_latches", "Latches that multi-range transactions hold on the range. Busiest ranges only.", float64(raft.Latches), "range", label)
		}
	}
}
