package node

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/hawser-kv/hawser/cmd/node/internal/linkqueue"
	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/range/stats"
)

// queues sums the times in which work waited for the disk and for the link. It belongs to the monitor's tick.
type queues struct {
	disk, link time.Duration
	// at and written are the time and the bytes of all batches at the last call of advance.
	at      time.Duration
	written uint64
}

// advance accounts for the time up to now. An engine under write pressure is behind with its flushes
// or LSM compactions, which is a queue for the disk too. link may be nil.
func (q *queues) advance(now time.Duration, written uint64, syncs *load.SyncQueue, pressed bool, link *linkqueue.Meter) {
	elapsed, disk := now-q.at, syncs.Take(written-q.written)
	if pressed {
		disk = elapsed
	}
	q.disk += disk
	if link != nil && link.Sample() {
		q.link += elapsed
	}
	q.at, q.written = now, written
}

var descUtilization = prometheus.NewDesc("hawser_node_utilization_ratio",
	"How busy a resource of this node was in the last ten seconds: cpu, worker, disk or link. From 0.85 it is saturated.", []string{"resource"}, nil)

// utilizationCollector exports the measure of this node's load.
type utilizationCollector struct{ monitor *stats.Monitor }

func (utilizationCollector) Describe(descs chan<- *prometheus.Desc) { descs <- descUtilization }

func (c utilizationCollector) Collect(metrics chan<- prometheus.Metric) {
	u := c.monitor.Gauge.Utilization()
	for resource, percent := range map[load.Resource]uint32{load.CPU: u.Cpu, load.Worker: u.Worker, load.Disk: u.Disk, load.Link: u.Link} {
		metrics <- prometheus.MustNewConstMetric(descUtilization, prometheus.GaugeValue, float64(percent)/100, string(resource))
	}
}
