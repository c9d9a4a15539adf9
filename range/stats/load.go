package stats

import (
	"bytes"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/mvcc"
)

// windowTicks is how many ticks the rates cover, and how long an overload must last.
const windowTicks = 10

// Load is an amount of work.
type Load struct{ Writes, WriteBytes, Reads int64 }

func (l *Load) add(o Load, sign int64) {
	l.Writes, l.WriteBytes, l.Reads = l.Writes+sign*o.Writes, l.WriteBytes+sign*o.WriteBytes, l.Reads+sign*o.Reads
}

// window sums the load of the last windowTicks ticks.
type window struct {
	ticks [windowTicks]Load
	sum   Load
}

func (w *window) record(tick int, l Load) {
	slot := &w.ticks[tick%windowTicks]
	w.sum.add(*slot, -1)
	w.sum.add(l, 1)
	*slot = l
}

// Usage is how busy the node has been since it started.
type Usage struct {
	// Elapsed is the wall time, and CPU the process's CPU time per core.
	Elapsed, CPU time.Duration
	// Workers has the time that each worker has spent in rounds.
	Workers []time.Duration
}

const (
	// A worker or node is saturated above saturatedPercent, and has capacity below sparePercent.
	saturatedPercent = 85
	sparePercent     = 50
	// minOverloadWrites per tick keeps a stalled disk from looking like load.
	minOverloadWrites = 500
)

// PercentSince returns the utilization of the CPU or of the busiest worker, whichever is higher.
func (u Usage) PercentSince(before Usage) int {
	busiest, elapsed := u.CPU-before.CPU, u.Elapsed-before.Elapsed
	if elapsed <= 0 {
		return 0
	}
	for i := range min(len(before.Workers), len(u.Workers)) {
		busiest = max(busiest, u.Workers[i]-before.Workers[i])
	}
	return int(100 * busiest / elapsed)
}

// pressure is how busy the node was during one tick.
type pressure struct {
	node    bool
	workers []bool
	// spareWorker is set if a worker had capacity, and a core to run on.
	spareWorker bool
	// writes were applied by the node, and workerWrites by each worker.
	writes       int64
	workerWrites []int64
}

func pressureBetween(before, now Usage) pressure {
	elapsed := now.Elapsed - before.Elapsed
	above := func(d time.Duration, percent time.Duration) bool { return elapsed > 0 && 100*d >= percent*elapsed }
	p := pressure{
		node:    above(now.CPU-before.CPU, saturatedPercent),
		workers: make([]bool, len(now.Workers)), workerWrites: make([]int64, len(now.Workers)),
	}
	for i := range min(len(before.Workers), len(now.Workers)) {
		busy := now.Workers[i] - before.Workers[i]
		p.workers[i] = above(busy, saturatedPercent)
		p.spareWorker = p.spareWorker || !p.node && !above(busy, sparePercent)
	}
	return p
}

// saturates reports whether a range is the main load of a saturated worker or node, and half of
// it would have somewhere to go. spareNode is set if some member has no replica of the range.
func (p *pressure) saturates(worker int, writes int64, spareNode bool) bool {
	if worker >= len(p.workers) {
		return false
	}
	return p.workers[worker] && 2*writes > p.workerWrites[worker] && (p.spareWorker || spareNode) ||
		p.node && 2*writes > p.writes && spareNode
}

const (
	// probeKeys is about how many keys a probe samples per tick.
	probeKeys = 256
	// maxProbeKeyBytes truncates sampled keys.
	maxProbeKeyBytes = 512
)

// probe tests whether a boundary divides the writes of a range. It chooses the boundary from one
// tick's sample and checks it against later ones, which a sequential tail has moved past.
type probe struct {
	// One in every keys is sampled. skip counts down to the next.
	every, skip int64
	random      uint64
	sample      [][]byte

	boundary []byte
	// held counts the consecutive ticks in which boundary divided the sample.
	held int
}

func (p *probe) observe(events []mvcc.Event) {
	for i := range events {
		if p.skip--; p.skip > 0 || len(p.sample) >= 2*probeKeys {
			continue
		}
		// A fixed stride could keep step with a client that writes its keys in turn.
		p.random = p.random*6364136223846793005 + 1442695040888963407
		p.skip = 1 + int64(p.random>>33)%(2*p.every-1)
		key := events[i].Kv.Key
		p.sample = append(p.sample, bytes.Clone(key[:min(len(key), maxProbeKeyBytes)]))
	}
}

// tick evaluates the sample. versions is how many were written since the last tick.
func (p *probe) tick(versions int64) {
	sample := p.sample
	p.sample, p.every = nil, max(versions/probeKeys, 1)
	slices.SortFunc(sample, bytes.Compare)
	left, _ := slices.BinarySearchFunc(sample, p.boundary, bytes.Compare)
	if smaller := min(left, len(sample)-left); smaller > 0 && 4*smaller >= len(sample) {
		p.held++
		return
	}
	c := chooser{total: int64(len(sample)), window: int64(len(sample)) * windowPercent / 100}
	for _, key := range sample {
		if !c.add(key, 1) {
			break
		}
	}
	p.boundary, p.held = c.best, 0
}

// divides reports whether the boundary has divided the writes for long enough.
func (p *probe) divides() bool { return p != nil && p.held >= windowTicks }
