package node

import (
	"os"
	"runtime"
	"syscall"
	"time"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/range/stats"
)

var processCPU = stats.NewCPUShare(os.DirFS("/"), cpuTime)

func cpuTimePerCore() time.Duration { return processCPU.PerCore(time.Now()) }

// cpuTime returns the CPU time that the process has used, or 0 if it is not known.
func cpuTime() time.Duration {
	var usage syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &usage) != nil {
		return 0
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// diskReadBytes returns what the process has read from disks, past the page cache. Only Linux counts that in blocks of one size.
func diskReadBytes() (_ int64, known bool) {
	const blockBytes = 512
	var usage syscall.Rusage
	known = runtime.GOOS == "linux" && syscall.Getrusage(syscall.RUSAGE_SELF, &usage) == nil
	return int64(usage.Inblock) * blockBytes, known
}

// collectLoad exports the measure of this node's load, the cycle of its batches and the pressure of its feeds.
func (c *Core) collectLoad(s logging.Samples) {
	s.Gauge("hawser_node_batch_cycle_seconds", "How long this node's workers and senders may wait for fuller batches. It is 0 unless the node is short of CPU.",
		c.cfg.pacer.CycleLength().Seconds())
	_, pressure := c.Remote.FeedLag()
	s.Gauge("hawser_watch_write_pressure", "How far another member is behind with the watch events that this node sends it, from 0 to 8. Each step halves the write rate of the ranges that it watches.", float64(pressure))
	u := c.Statistics.Gauge.Utilization()
	for resource, percent := range map[load.Resource]uint32{load.CPU: u.Cpu, load.Worker: u.Worker, load.Disk: u.Disk, load.Link: u.Link} {
		s.Gauge("hawser_node_utilization_ratio", "How busy a resource of this node was in the last ten seconds: cpu, worker, disk or link. From 0.85 it is saturated.",
			float64(percent)/100, "resource", string(resource))
	}
}
