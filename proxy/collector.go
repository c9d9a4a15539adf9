package proxy

import (
	"os"
	"runtime"
	"strconv"
	"syscall"

	"github.com/hawser-kv/hawser/internal/logging"
)

// clusterMinor is the label of etcd_cluster_version: etcd gives major.minor.
const clusterMinor = "3.7"

// collect reads what is known at the moment of a scrape.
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
	if quota, known := c.quotaOrDisk(size); known {
		out.Gauge("etcd_server_quota_backend_bytes", "The storage quota. Without one, the size at which the disk is full, less the reserve.", quota)
	}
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
	c.Guard.Collect(out)
	c.Passwords.Collect(out)
}

// quotaOrDisk returns the quota or, without one, how large a store of some size can grow on its disk.
func (c *Config) quotaOrDisk(size int64) (bytes float64, known bool) {
	if c.QuotaBytes > 0 {
		return float64(c.QuotaBytes), true
	}
	room, known := c.Storage.DiskRoom()
	return float64(size) + float64(room), known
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
