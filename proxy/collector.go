package proxy

import (
	"context"
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// collector gives what is known at the moment of a scrape: it reads the node
// once and keeps nothing. Per-range metrics exist for the busiest loaded replicas
// only (Storage.BusiestRanges).
type collector struct {
	cfg *Config
}

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, labels, nil)
}

var (
	descHasLeader       = desc("etcd_server_has_leader", "Whether or not a leader exists. 1 is existence, 0 is not.")
	descIsLeader        = desc("etcd_server_is_leader", "Whether or not this member is a leader. 1 if is, 0 otherwise.")
	descIsLearner       = desc("etcd_server_is_learner", "Whether or not this member is a learner. 1 if is, 0 otherwise.")
	descCommitted       = desc("etcd_server_proposals_committed_total", "Committed entries of the meta group. The entries of ranges are not counted.")
	descApplied         = desc("etcd_server_proposals_applied_total", "Applied entries of the meta group. The entries of ranges are not counted.")
	descPending         = desc("etcd_server_proposals_pending", "Writes in flight on this node.")
	descQuota           = desc("etcd_server_quota_backend_bytes", "The storage quota. Without one, the size at which the disk is full, less the reserve.")
	descSize            = desc("etcd_mvcc_db_total_size_in_bytes", "Total size of the underlying database physically allocated in bytes.")
	descInUse           = desc("etcd_mvcc_db_total_size_in_use_in_bytes", "Total size of the underlying database logically in use in bytes.")
	descRevision        = desc("etcd_debugging_mvcc_current_revision", "The current revision of store.")
	descAlarms          = desc("etcd_debugging_server_alarms", "1 for each active alarm, by member and type.", "server_id", "alarm_type")
	descKeys            = desc("etcd_debugging_mvcc_keys_total", "Keys in the ranges that this node stores.")
	descCompacted       = desc("etcd_debugging_mvcc_compact_revision", "The revision of the last compaction in store.")
	descPendingEvents   = desc("etcd_debugging_mvcc_pending_events_total", "Total number of pending events to be sent.")
	descCompactedKeys   = desc("etcd_debugging_mvcc_db_compaction_keys_total", "Total number of db keys compacted.")
	descLeasesGranted   = desc("etcd_debugging_lease_granted_total", "The total number of granted leases.")
	descLeasesRenewed   = desc("etcd_debugging_lease_renewed_total", "The number of renewed leases seen by the leader.")
	descLeasesRevoked   = desc("etcd_debugging_lease_revoked_total", "The total number of revoked leases.")
	descLeasesExpired   = desc("etcd_debugging_server_lease_expired_total", "The total number of expired leases.")
	descLeases          = desc("hawser_leases", "Leases in the cluster. 0 except on the sequencer's node.")
	descLeasesWaiting   = desc("hawser_leases_expired", "Expired leases that are not yet revoked. 0 except on the sequencer's node.")
	descWatchStreams    = desc("etcd_debugging_mvcc_watch_stream_total", "Total number of watch streams.")
	descWatchers        = desc("etcd_debugging_mvcc_watcher_total", "Total number of watchers.")
	descSlowWatchers    = desc("etcd_debugging_mvcc_slow_watcher_total", "Total number of unsynced slow watchers.")
	descFsync           = desc("etcd_disk_wal_fsync_duration_seconds", "The latency distributions of fsync called by WAL.")
	descWALBytes        = desc("etcd_disk_wal_write_bytes_total", "Total number of bytes written in WAL.")
	descRounds          = desc("hawser_store_rounds_total", "Rounds run by the workers. A round processes the pending Raft work of many ranges as one batch.")
	descCommits         = desc("hawser_store_commits_total", "Engine batches committed by the workers.")
	descSyncs           = desc("hawser_store_syncs_total", "WAL syncs requested by the workers.")
	descHistoryReads    = desc("hawser_watch_history_reads_total", "Scans of the revision index for lagging watchers. Watchers at similar positions share a scan.")
	descHistoryRows     = desc("hawser_watch_history_rows_total", "Rows of the revision index scanned for lagging watchers.")
	descFeeds           = desc("hawser_watch_remote_feeds", "Ranges whose events this server receives from other nodes: mostly the watched ones that it does not store.")
	descSlowReads       = desc("etcd_server_slow_read_indexes_total", "Reads that waited for a range.")
	descFailedReads     = desc("etcd_server_read_indexes_failed_total", "Queries for a read revision that the sequencer did not answer.")
	descFDUsed          = desc("os_fd_used", "The number of used file descriptors.")
	descFDLimit         = desc("os_fd_limit", "The file descriptor limit.")
	descTransactions    = desc("hawser_router_transactions_total", "Attempts at multi-range transactions, including retries.")
	descRetries         = desc("hawser_router_retries_total", "Internal retries by kind: read, write, transaction, room (waited for response memory) or unavailable (waited for a range).", "kind")
	descDeposits        = desc("hawser_router_deposits_total", "Deposits: large effects of a multi-range transaction that were sent to their range instead of through the sequencer.")
	descFallbacks       = desc("hawser_router_deposit_fallbacks_total", "Large effects that went through the sequencer, by reason: the deposit failed, had a timeout or met an unavailable range, or none was sent (too-large, delete).", "reason")
	descDepositsRefused = desc("hawser_router_deposits_rejected_total", "Deposits whose transaction was rejected, because a link was full or too little time was left.")
	descRereads         = desc("hawser_router_rereads_total", "Writes that changed nothing and were served as reads.")
	descResponseBytes   = desc("hawser_responses_held_bytes", "Memory held by large responses that are not yet sent.")
	descDamaged         = desc("hawser_ranges_damaged", "Replicas on this node that are stopped because of corruption.")
	descAuthRevision    = desc("etcd_debugging_auth_revision", "The current revision of auth store.")
	descAuthEnabled     = desc("hawser_auth_enabled", "1 if authentication is enabled.")
	descAuthDenied      = desc("hawser_auth_refusals_total", "Requests rejected for a missing token, an invalid token or a lack of permission.")
	descAuthStale       = desc("hawser_auth_rechecks_total", "Requests authorized again because users, roles or permissions changed while they ran.")
	descAuthTokens      = desc("hawser_auth_tokens", "Simple tokens held by this server.")
	descPasswords       = desc("hawser_auth_passwords_checked_total", "Password checks, by whether the password was right.", "right")
	descPasswordsBusy   = desc("hawser_auth_passwords_refused_total", "Logins rejected because too many password checks were queued.")
	descPasswordsWait   = desc("hawser_auth_passwords_waiting", "Logins and password changes queued for hashing.")
	descRanges          = desc("hawser_ranges", "Ranges in the cluster.")
	descLoaded          = desc("hawser_ranges_loaded", "Replicas on this node that are loaded in memory.")
	descRequests        = desc("hawser_requests_pending", "Requests in flight in this server's router.")
	descRangeResolved   = desc("hawser_range_resolved_revision", "Revision up to which the replica has applied every write. Busiest ranges only.", "range")
	descRangeKeys       = desc("hawser_range_live_keys", "Live keys in the range. Busiest ranges only.", "range")
	descRangeBytes      = desc("hawser_range_bytes", "Uncompressed size of the range, including old versions. Busiest ranges only.", "range")
	descRangeTerm       = desc("hawser_range_raft_term", "Raft term of the replica. Busiest ranges only.", "range")
	descRangeAppliedIdx = desc("hawser_range_raft_applied_index", "Last Raft index that the replica has applied. Busiest ranges only.", "range")
	descRangeQueued     = desc("hawser_range_queued_writes", "Writes queued for evaluation, a latch or a revision. Busiest ranges only.", "range")
	descRangeLatches    = desc("hawser_range_latches", "Latches that multi-range transactions hold on the range. Busiest ranges only.", "range")
)

// scrape takes the metrics of one scrape.
type scrape chan<- prometheus.Metric

func (s scrape) gauge(d *prometheus.Desc, v float64, labels ...string) {
	s <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
}

func (s scrape) counter(d *prometheus.Desc, v uint64, labels ...string) {
	s <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(v), labels...)
}

// Describe sends nothing: the collector is unchecked, for its label sets come
// and go with loaded replicas.
func (c *collector) Describe(chan<- *prometheus.Desc) {}

// Collect reads the node.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	out := scrape(ch)
	leader := c.cfg.Meta.Leader()
	committed, applied := c.cfg.Meta.Indexes()
	out.gauge(descHasLeader, bit(leader != 0))
	out.gauge(descIsLeader, bit(leader == c.cfg.MemberID))
	out.gauge(descIsLearner, bit(c.cfg.Members.IsLearner()))
	out.gauge(descCommitted, float64(committed))
	out.gauge(descApplied, float64(applied))
	pending := float64(c.cfg.Router.Pending())
	out.gauge(descPending, float64(c.cfg.Router.PendingWrites()))
	out.gauge(descRequests, pending)
	held, _ := c.cfg.Router.Responses().Held()
	out.gauge(descResponseBytes, float64(held))

	size, inUse := c.cfg.Storage.Size()
	if c.cfg.QuotaBytes > 0 {
		out.gauge(descQuota, float64(c.cfg.QuotaBytes))
	}
	out.gauge(descSize, float64(size))
	out.gauge(descInUse, float64(inUse))
	out.gauge(descRevision, float64(c.cfg.Router.LocalRevision()))
	for _, a := range c.cfg.shownAlarms() {
		out.gauge(descAlarms, 1, strconv.FormatUint(a.MemberID, 16), a.Alarm.String())
	}
	damaged, _ := c.cfg.Storage.Damaged()
	out.gauge(descDamaged, float64(len(damaged)))
	if used, limit, err := fileDescriptors(); err == nil {
		out.gauge(descFDUsed, float64(used))
		out.gauge(descFDLimit, float64(limit))
	}
	c.collectAdmission(out)
	c.collectRouter(out)
	c.collectAuth(out)
	c.collectStats(out, size)
	c.collectRanges(out)
}

func (c *collector) collectAuth(out scrape) {
	g := c.cfg.Guard
	v := g.auth.View()
	out.gauge(descAuthRevision, float64(v.Revision()))
	out.gauge(descAuthEnabled, bit(v.Enabled()))
	out.counter(descAuthDenied, g.denied.Load())
	out.counter(descAuthStale, g.stale.Load())
	out.gauge(descAuthTokens, float64(g.tokens.Len()))
	s := c.cfg.Passwords.Stats()
	out.counter(descPasswords, s.Checked-s.Wrong, "true")
	out.counter(descPasswords, s.Wrong, "false")
	out.counter(descPasswordsBusy, s.Refused)
	out.gauge(descPasswordsWait, float64(s.Waiting))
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

func (c *collector) collectRouter(out scrape) {
	s := c.cfg.Router.Stats()
	out.counter(descSlowReads, s.SlowReads)
	out.counter(descFailedReads, s.FailedQueries)
	out.counter(descTransactions, s.Transactions)
	out.counter(descRereads, s.Rereads)
	out.counter(descRetries, s.TransactionRetries, "transaction")
	out.counter(descRetries, s.WriteRetries, "write")
	out.counter(descRetries, s.ReadRetries, "read")
	out.counter(descRetries, s.RoomWaits, "room")
	out.counter(descRetries, s.OutageWaits, "unavailable")
	out.counter(descDeposits, s.Deposits)
	out.counter(descDepositsRefused, s.RejectedDeposits)
	f := s.DepositFallbacks
	out.counter(descFallbacks, f.Failed, "failed")
	out.counter(descFallbacks, f.Timeout, "timeout")
	out.counter(descFallbacks, f.Unavailable, "unavailable")
	out.counter(descFallbacks, f.TooLarge, "too-large")
	out.counter(descFallbacks, f.Delete, "delete")
}

func (c *collector) collectStats(out scrape, size int64) {
	s := c.cfg.Storage.Stats()
	out.gauge(descCompacted, float64(s.Compacted))
	if c.cfg.QuotaBytes <= 0 && (s.DiskFree > 0 || s.DiskFreeKnown) {
		out.gauge(descQuota, float64(size)+max(float64(s.DiskFree)-float64(s.ReserveBytes), 0))
	}
	out.gauge(descPendingEvents, float64(s.PendingEvents))
	out.counter(descCompactedKeys, s.RemovedVersions)
	out.counter(descLeasesGranted, s.LeasesGranted)
	out.counter(descLeasesRenewed, s.LeasesRenewed)
	out.counter(descLeasesRevoked, s.LeasesRevoked)
	out.counter(descLeasesExpired, s.LeasesExpired)
	out.gauge(descLeases, float64(s.Leases))
	out.gauge(descLeasesWaiting, float64(s.ExpiredLeases))
	out.gauge(descWatchStreams, float64(s.WatchStreams))
	out.gauge(descWatchers, float64(s.Watchers))
	out.gauge(descSlowWatchers, float64(s.SlowWatchers))
	out.gauge(descWALBytes, float64(s.WALBytes)) // a gauge in etcd, too
	out.gauge(descFeeds, float64(s.Feeds))
	out.counter(descHistoryReads, s.HistoryReads)
	out.counter(descHistoryRows, s.HistoryRows)
	out.counter(descRounds, s.Rounds)
	out.counter(descCommits, s.Commits)
	out.counter(descSyncs, s.Syncs)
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
	return prometheus.NewConstHistogram(descFsync, m.GetHistogram().GetSampleCount(), m.GetHistogram().GetSampleSum()/1e9, counts)
}

// askRanges is how long one scrape waits for the workers of all its ranges. Without their
// answers, as while the disk stands still, it has everything else.
const askRanges = time.Second

func (c *collector) collectRanges(out scrape) {
	dir := c.cfg.Router.Directory()
	if dir == nil {
		return
	}
	loaded := c.cfg.Storage.Loaded()
	out.gauge(descRanges, float64(dir.Len()))
	out.gauge(descLoaded, float64(len(loaded)))
	out.gauge(descKeys, float64(c.cfg.Storage.LiveKeys()))
	loaded = slices.DeleteFunc(c.cfg.Storage.BusiestRanges(), func(id uint64) bool { return !slices.Contains(loaded, id) })
	ctx, cancel := context.WithTimeout(context.Background(), askRanges)
	defer cancel()
	for _, id := range loaded {
		label := strconv.FormatUint(id, 10)
		info := adminpb.RangeInfo{Desc: dir.ByID(id)}
		if info.Desc == nil {
			continue // begun here, its cut is still to come
		}
		c.cfg.Storage.Info(id, &info)
		out.gauge(descRangeResolved, float64(info.Resolved), label)
		out.gauge(descRangeKeys, float64(info.LiveKeys), label)
		out.gauge(descRangeBytes, float64(info.ApproximateBytes), label)
		if raft := c.cfg.Storage.Raft(ctx, id); raft != nil {
			out.gauge(descRangeTerm, float64(raft.Term), label)
			out.gauge(descRangeAppliedIdx, float64(raft.AppliedIndex), label)
			out.gauge(descRangeQueued, float64(raft.Queued), label)
			out.gauge(descRangeLatches, float64(raft.Latches), label)
		}
	}
}

func bit(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
