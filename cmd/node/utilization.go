package node

import (
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/hawser-kv/hawser/internal/capacity/batching"
	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/range/stats"
)

var processCPU = stats.NewCPUShare(os.DirFS("/"), cpuTime)

func cpuTimePerCore() time.Duration { return processCPU.PerCore(time.Now()) }

var descUtilization = prometheus.NewDesc("hawser_node_utilization_ratio",
	"How busy a resource of this node was in the last ten seconds: cpu, worker, disk or link. From 0.85 it is saturated.", []string{"resource"}, nil)

var descBatchCycle = prometheus.NewDesc("hawser_node_batch_cycle_seconds",
	"How long this node's workers and senders may wait for fuller batches. It is 0 unless the node is short of CPU.", nil, nil)

// loadCollector exports the measure of this node's load, and the cycle of its batches.
type loadCollector struct {
	monitor *stats.Monitor
	pacer   *batching.Pacer
}

func (c loadCollector) Describe(descs chan<- *prometheus.Desc) {
	prometheus.DescribeByCollect(c, descs)
}

func (c loadCollector) Collect(metrics chan<- prometheus.Metric) {
	metrics <- prometheus.MustNewConstMetric(descBatchCycle, prometheus.GaugeValue, c.pacer.CycleLength().Seconds())
	u := c.monitor.Gauge.Utilization()
	for resource, percent := range map[load.Resource]uint32{load.CPU: u.Cpu, load.Worker: u.Worker, load.Disk: u.Disk, load.Link: u.Link} {
		metrics <- prometheus.MustNewConstMetric(descUtilization, prometheus.GaugeValue, float64(percent)/100, string(resource))
	}
}
