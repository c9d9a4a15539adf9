package proxy

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promauto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Metrics are the metrics of one server, in a registry of its own: several
// servers in one process do not share any. Names, types and labels are etcd's
// where the thing exists here; what is ours begins with hawser_.
//
// Everything on the path of a request is bound beforehand: counting costs an
// atomic addition and allocates nothing.
type Metrics struct {
	registry *prometheus.Registry
	// factory registers what it makes.
	factory promauto.Factory

	sentBytes, receivedBytes prometheus.Counter
	clientRequests           *prometheus.CounterVec
	streamFailures           *prometheus.CounterVec

	requests struct{ put, deleteRange, txn, readonlyTxn, rng, compaction duration }

	puts, deletes, txns, ranges prometheus.Counter
	putBytes                    prometheus.Gauge
	rangeSeconds                [2]prometheus.Observer
	hashSeconds                 prometheus.Observer
	wholeHashSeconds            prometheus.Observer
	defragSeconds               prometheus.Observer
	defragInflight              prometheus.Gauge
	leaderChanges               prometheus.Counter
	proposalsFailed             prometheus.Counter
	leaseTTLs                   prometheus.Histogram

	promotions       prometheus.Counter
	failedPromotions *prometheus.CounterVec

	// events were sent to watchers.
	events prometheus.Counter

	healthSuccess, healthFailures prometheus.Counter
	healthcheck                   *prometheus.GaugeVec
	healthchecks                  *prometheus.CounterVec
}

// latencyBuckets are etcd's, in seconds: 1 ms to 8.192 s.
var latencyBuckets = prometheus.ExponentialBuckets(0.001, 2, 14)

// duration is a latency histogram, bound for failure and success.
type duration [2]prometheus.Observer

// NewMetrics returns metrics in a new registry.
func NewMetrics() *Metrics {
	m := &Metrics{registry: prometheus.NewRegistry()}
	m.factory = promauto.With(m.registry)
	m.registry.MustRegister(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)
	m.sentBytes = m.counter("etcd_network_client_grpc_sent_bytes_total",
		"The total number of bytes sent to grpc clients.")
	m.receivedBytes = m.counter("etcd_network_client_grpc_received_bytes_total",
		"The total number of bytes received from grpc clients.")
	m.clientRequests = m.counters("etcd_server_client_requests_total",
		"The total number of client requests per client version.", "type", "client_api_version")
	m.streamFailures = m.counters("etcd_network_server_stream_failures_total",
		"The total number of stream failures from the local server.", "Type", "API")

	requests := m.factory.NewHistogramVec(prometheus.HistogramOpts{
		Name: "etcd_server_request_duration_seconds", Buckets: latencyBuckets,
		Help: "Response latency distribution in seconds for each type.",
	}, []string{"type", "success"})
	bind := func(name string) duration {
		return duration{requests.WithLabelValues(name, "false"), requests.WithLabelValues(name, "true")}
	}
	m.requests.put, m.requests.deleteRange = bind("Put"), bind("DeleteRange")
	m.requests.txn, m.requests.readonlyTxn = bind("Txn"), bind("ReadonlyTxn")
	m.requests.rng, m.requests.compaction = bind("Range"), bind("Compaction")

	m.puts = m.counter("etcd_mvcc_put_total", "Total number of puts seen by this member.")
	m.deletes = m.counter("etcd_mvcc_delete_total", "Total number of deletes seen by this member.")
	m.txns = m.counter("etcd_mvcc_txn_total", "Total number of txns seen by this member.")
	m.ranges = m.counter("etcd_mvcc_range_total", "Total number of ranges seen by this member.")
	m.putBytes = m.gauge("etcd_debugging_mvcc_total_put_size_in_bytes", "The total size of put kv pairs seen by this member.")
	ranges := m.factory.NewHistogramVec(prometheus.HistogramOpts{
		Name: "etcd_server_range_duration_seconds", Buckets: prometheus.ExponentialBuckets(0.0001, 2, 20),
		Help: "The latency distributions of txn.Range",
	}, []string{"success"})
	m.rangeSeconds = [2]prometheus.Observer{ranges.WithLabelValues("false"), ranges.WithLabelValues("true")}
	m.hashSeconds = m.histogram("etcd_mvcc_hash_rev_duration_seconds",
		"The latency distribution of storage hash by revision operation.", prometheus.ExponentialBuckets(.01, 2, 15))
	m.wholeHashSeconds = m.histogram("etcd_mvcc_hash_duration_seconds",
		"The latency distribution of storage hash operation.", prometheus.ExponentialBuckets(.01, 2, 15))
	m.defragSeconds = m.histogram("etcd_disk_backend_defrag_duration_seconds",
		"The latency distribution of backend defragmentation.", prometheus.ExponentialBuckets(.1, 2, 13))
	m.defragInflight = m.gauge("etcd_disk_defrag_inflight", "Whether or not defrag is active on the member. 1 means active, 0 means not.")
	m.leaderChanges = m.counter("etcd_server_leader_changes_seen_total", "The number of leader changes seen.")
	m.events = m.counter("etcd_debugging_mvcc_events_total", "Total number of events sent by this member.")
	// A node that is alone has nobody to send to, and in a cluster nobody counts them yet.
	m.counter("etcd_server_heartbeat_send_failures_total", "Always 0. It exists for dashboards and alerts that were written for etcd.")
	m.leaseTTLs = m.histogram("etcd_debugging_lease_ttl_total",
		"Bucketed histogram of lease TTLs.", prometheus.ExponentialBuckets(1, 2, 24)) // 1 s to 3 months
	m.proposalsFailed = m.counter("etcd_server_proposals_failed_total", "The total number of failed proposals seen.")

	m.promotions = m.counter("etcd_server_learner_promote_successes", "MemberPromote calls to this node that succeeded.")
	m.failedPromotions = m.counters("etcd_server_learner_promote_failures", "MemberPromote calls to this node that failed.", "Reason")

	m.healthSuccess = m.counter("etcd_server_health_success", "The total number of successful health checks")
	m.healthFailures = m.counter("etcd_server_health_failures", "The total number of failed health checks")
	m.healthcheck = m.factory.NewGaugeVec(prometheus.GaugeOpts{
		Name: "etcd_server_healthcheck", Help: "The result of each kind of healthcheck.",
	}, []string{"type", "name"})
	m.healthchecks = m.counters("etcd_server_healthchecks_total",
		"The total number of each kind of healthcheck.", "type", "name", "status")
	return m
}

// Registry returns the registry, for what others measure.
func (m *Metrics) Registry() *prometheus.Registry { return m.registry }

// MemoryLimit publishes the process's memory limit. Call it once.
func (m *Metrics) MemoryLimit(bytes int64) {
	m.gauge("hawser_memory_limit_bytes", "Limit of the process's resident memory.").Set(float64(bytes))
}

func (m *Metrics) counter(name, help string) prometheus.Counter {
	return m.factory.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
}

func (m *Metrics) gauge(name, help string) prometheus.Gauge {
	return m.factory.NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
}

func (m *Metrics) counters(name, help string, labels ...string) *prometheus.CounterVec {
	return m.factory.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
}

func (m *Metrics) histogram(name, help string, buckets []float64) prometheus.Histogram {
	return m.factory.NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets})
}

// observe takes the duration of a request; deferred, so err points to what the
// request returns.
func (m *Metrics) observe(d duration, start time.Time, err *error) {
	if *err == nil {
		d[1].Observe(time.Since(start).Seconds())
		return
	}
	d[0].Observe(time.Since(start).Seconds())
}

func (m *Metrics) observeRange(start time.Time, err *error) {
	m.ranges.Inc()
	m.observe(m.requests.rng, start, err)
	m.observe(m.rangeSeconds, start, err)
}

func (m *Metrics) countPut(r *pb.PutRequest) {
	m.puts.Inc()
	m.putBytes.Add(float64(len(r.Key) + len(r.Value)))
}

// countOperations counts the operations that a transaction has run, by kind, and returns their number.
func (m *Metrics) countOperations(r *pb.TxnRequest, resp *pb.TxnResponse) (n int) {
	for i, op := range branchOf(r, resp) {
		switch u := op.GetRequest().(type) {
		case *pb.RequestOp_RequestPut:
			m.countPut(u.RequestPut)
		case *pb.RequestOp_RequestDeleteRange:
			m.deletes.Inc()
		case *pb.RequestOp_RequestRange:
			m.ranges.Inc()
		case *pb.RequestOp_RequestTxn:
			n += m.countOperations(u.RequestTxn, resp.GetResponses()[i].GetResponseTxn())
			continue
		}
		n++
	}
	return n
}
