package load

import (
	"math"
	"sync/atomic"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// gaugeTicks is how many ticks a utilization covers.
const gaugeTicks = 10

// Shares are parts of one tick, from 0 to 1: how long the CPU and the busiest worker ran, and how
// long work was queued for the disk and the link.
type Shares struct{ CPU, Worker, Disk, Link float64 }

// Gauge holds the load of this node. One goroutine records, and any may read.
type Gauge struct {
	ticks   [gaugeTicks]Shares
	next    int
	reading atomic.Pointer[reading]
}

type reading struct {
	utilization *placementpb.Utilization
	writeLoads  map[uint64]float64
}

// Record ends a tick. It keeps writeLoads, which has the ranges that have any.
func (g *Gauge) Record(s Shares, writeLoads map[uint64]float64) {
	g.ticks[g.next] = s
	g.next = (g.next + 1) % gaugeTicks
	var mean Shares
	for _, t := range g.ticks {
		// The limit keeps the end of one long stall from filling the window.
		mean.CPU += min(t.CPU, 1) / gaugeTicks
		mean.Worker += min(t.Worker, 1) / gaugeTicks
		mean.Disk += min(t.Disk, 1) / gaugeTicks
		mean.Link += min(t.Link, 1) / gaugeTicks
	}
	u := &placementpb.Utilization{Cpu: percent(mean.CPU), Worker: percent(mean.Worker), Disk: fromQueue(mean.Disk), Link: fromQueue(mean.Link)}
	g.reading.Store(&reading{u, writeLoads})
}

// fromQueue estimates a utilization: an M/M/1 server that is busy for a share p of the time has a queue
// for p². A rare queue is a burst, and says nothing.
func fromQueue(share float64) uint32 {
	const rare = 0.25
	if share < rare {
		return 0
	}
	return percent(math.Sqrt(share))
}

func percent(share float64) uint32 { return uint32(math.Round(100 * max(share, 0))) }

// Utilization returns the newest measure, which is immutable. It is zero before the first tick.
func (g *Gauge) Utilization() *placementpb.Utilization {
	if r := g.reading.Load(); r != nil {
		return r.utilization
	}
	return &placementpb.Utilization{}
}

// WriteLoad returns the writes of a local replica, in small writes per second.
func (g *Gauge) WriteLoad(rangeID uint64) float64 {
	if r := g.reading.Load(); r != nil {
		return r.writeLoads[rangeID]
	}
	return 0
}
