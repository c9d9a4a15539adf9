package stats

import (
	"bytes"
	"cmp"
	"sort"
	"time"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// windowTicks is how many ticks the rates cover, and how long an overload must last.
	windowTicks = 10
	// trendTicks is the time constant of the write load by which leaders are placed. After a split
	// or a merge, the estimate counts for estimateTicks.
	trendTicks    = 60
	estimateTicks = 5
	// A trend below minTrend is none.
	minTrend = 0.05
)

// activity is what a replica did in some time.
type activity struct{ writes, writeBytes, reads, readBytes int64 }

func (a *activity) add(o activity, sign int64) {
	a.writes += sign * o.writes
	a.writeBytes += sign * o.writeBytes
	a.reads += sign * o.reads
	a.readBytes += sign * o.readBytes
}

// window sums the activity of the last windowTicks ticks, and follows the write load more slowly.
type window struct {
	ticks [windowTicks]activity
	sum   activity
	// missing counts the ticks that lie before the last restart.
	missing int
	// trend is a mean over age ticks.
	trend float64
	age   int
}

// restarted returns a window that has nothing but an estimate of the trend.
func restarted(trend float64) window {
	return window{missing: windowTicks, trend: trend, age: estimateTicks}
}

func (w *window) record(tick int, a activity) {
	slot := &w.ticks[tick%windowTicks]
	w.sum.add(*slot, -1)
	w.sum.add(a, 1)
	*slot = a
	w.missing, w.age = max(w.missing-1, 0), min(w.age+1, trendTicks)
	w.trend += (load.OfWrites(float64(a.writes), float64(a.writeBytes)) - w.trend) / float64(w.age)
	if w.trend < minTrend && w.sum.writes == 0 {
		w.trend = 0
	}
}

// rate divides a part of sum by the time that it covers. elapsed is that of a full window.
func (w *window) rate(n int64, elapsed time.Duration) float32 {
	return float32(float64(n) / elapsed.Seconds() * windowTicks / float64(max(windowTicks-w.missing, 1)))
}

// estimateTrends shares the trend of each replica among the ranges that now overlap it. Both lists are in key order.
func estimateTrends(replicas []*replica, ranges []*rangepb.RangeDescriptor) []float64 {
	estimates := make([]float64, len(ranges))
	for _, r := range replicas {
		if r.load.trend == 0 {
			continue
		}
		span := r.desc.Span()
		from := sort.Search(len(ranges), func(i int) bool { return len(ranges[i].End) == 0 || bytes.Compare(ranges[i].End, span.Start) > 0 })
		to := from
		for to < len(ranges) && ranges[to].Span().Overlaps(span) {
			to++
		}
		for i := from; i < to; i++ {
			estimates[i] += r.load.trend / float64(to-from)
		}
	}
	return estimates
}

// Usage is how busy the node has been since it started.
type Usage struct {
	// Elapsed is the wall time, and CPU the part of it in which the process used all its cores or waited for one.
	Elapsed, CPU time.Duration
	// Workers has the time that each worker has spent in rounds.
	Workers []time.Duration
	// Disk and Link are the times in which work was queued for them.
	Disk, Link time.Duration
}

const (
	// A worker has capacity below sparePercent.
	sparePercent = 50
	// minOverloadWrites per tick keeps a worker that waits for a stalled disk from looking busy.
	minOverloadWrites = 500
)

func (u Usage) sharesSince(before Usage) load.Shares {
	elapsed := float64(u.Elapsed - before.Elapsed)
	if elapsed <= 0 {
		return load.Shares{}
	}
	s := load.Shares{CPU: float64(u.CPU-before.CPU) / elapsed, Disk: float64(u.Disk-before.Disk) / elapsed, Link: float64(u.Link-before.Link) / elapsed}
	for i := range min(len(before.Workers), len(u.Workers)) {
		s.Worker = max(s.Worker, float64(u.Workers[i]-before.Workers[i])/elapsed)
	}
	return s
}

// crowdedWorkers says for each worker whether it was saturated in a tick, while another had capacity
// and a core to run on.
func crowdedWorkers(before, now Usage) []bool {
	elapsed := now.Elapsed - before.Elapsed
	above := func(d time.Duration, percent time.Duration) bool { return elapsed > 0 && 100*d >= percent*elapsed }
	crowded, spare := make([]bool, len(now.Workers)), false
	for i := range min(len(before.Workers), len(now.Workers)) {
		busy := now.Workers[i] - before.Workers[i]
		crowded[i] = above(busy, load.Saturated)
		spare = spare || !above(busy, sparePercent)
	}
	if !spare || above(now.CPU-before.CPU, load.Saturated) {
		clear(crowded)
	}
	return crowded
}

// measureLoad ends the current tick of the node's load and of every replica's.
func (m *Monitor) measureLoad() {
	node := m.cfg.Node
	before, usage := m.usage, node.Usage()
	m.usage = usage
	m.durations[m.ticks%windowTicks] = tickInterval
	if before.Elapsed > 0 {
		m.durations[m.ticks%windowTicks] = usage.Elapsed - before.Elapsed
	}

	m.inbox.Lock()
	written := m.inbox.writes
	m.inbox.writes = make(map[uint64]*writes, len(written))
	m.inbox.Unlock()
	workerWrites, trends := map[int]int64{}, map[uint64]float64{}
	for _, r := range m.replicas {
		id := r.desc.RangeId
		reads, readBytes := node.Reads(id), m.cfg.ReadBytes(id)
		a := activity{reads: reads - r.reads, readBytes: readBytes - r.readBytes}
		r.reads, r.readBytes = reads, readBytes
		r.recent = nil
		if w := written[id]; w != nil {
			a.writes, a.writeBytes = w.revisions, w.bytes
			r.recent = w.recent(max(m.durations[m.ticks%windowTicks], tickInterval))
			workerWrites[node.WorkerOf(id)] += w.versions
		}
		if r.learner { // it applies a backlog
			r.load, r.recent = window{missing: windowTicks}, nil
			continue
		}
		r.load.record(m.ticks, a)
		if r.load.trend > 0 {
			trends[id] = r.load.trend
		}
	}
	if before.Elapsed == 0 { // the process may be much older than the node
		before = usage
	}
	m.Gauge.Record(usage.sharesSince(before), trends)

	crowded := crowdedWorkers(before, usage)
	for _, r := range m.replicas {
		id, saturates := r.desc.RangeId, false
		if w := written[id]; w != nil && w.versions >= cmp.Or(m.cfg.MinOverloadWrites, minOverloadWrites) {
			worker := node.WorkerOf(id)
			saturates = worker < len(crowded) && crowded[worker] && 2*w.versions > workerWrites[worker] && node.Leads(id)
		}
		m.advanceProbe(r, saturates)
	}
}
