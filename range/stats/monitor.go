// Package stats measures the size and load of a node's replicas, reports them to the planner, and
// chooses the boundaries of splits. sizerows.go has the rows of the checkpoint of sizes. It has no goroutine
// or clock of its own, and it never scans on a worker. See DESIGN.md.
package stats

import (
	"bytes"
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background/beat"
	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Node is what a Monitor needs from its node. The Monitor calls one method at a time.
type Node interface {
	// Replicas appends the descriptors of the readable local replicas, in any order.
	Replicas(dst []*rangepb.RangeDescriptor) []*rangepb.RangeDescriptor
	// Reads counts the reads of a local replica since the node started.
	Reads(rangeID uint64) int64
	Leads(rangeID uint64) bool
	// WorkerOf returns the index of a range's worker in Usage.
	WorkerOf(rangeID uint64) int
	// Usage is zero if the node does not measure time.
	Usage() Usage
	// Compaction returns a number that grows whenever a compaction has removed its garbage.
	Compaction() uint64
	// Session identifies the session with the sequencer. ok is false if no report may be sent.
	Session() (id [2]uint64, ok bool)
	// Report completes a report and sends it.
	Report(ranges []*placementpb.RangeStats)
	// Split requests an automatic split. done may run on any goroutine.
	Split(key []byte, done func()) (cancel func())
}

// Config is what a Monitor is made of.
type Config struct {
	Data Data
	Node Node
	// After calls f once, d from now, and never before it returns.
	After func(d time.Duration, f func()) (stop func())
	// Grid aligns the ticks with the node's other periodic work.
	Grid beat.Grid
	// BucketBytes is the granularity of sizes. Default 2 MiB.
	BucketBytes int64
	// MinOverloadWrites is the rate of writes below which no range overloads its worker. Default 500.
	MinOverloadWrites int64
	// NodeID names the local replica in a descriptor.
	NodeID uint64
	// ReadBytes counts the bytes that Node.Reads have returned.
	ReadBytes func(rangeID uint64) int64
	// Hurry reports whether sizes must follow a compaction at full speed.
	Hurry func() bool
	// Tenants returns the tenants, at whose prefixes buckets begin and end.
	Tenants func() *placementpb.TenantSet
	// Policy returns the quotas, whose prefixes do the same. Its result is immutable, and nil without a policy.
	Policy  func() *placementpb.Policy
	Storage *Storage
	Logger  *zap.Logger
}

const (
	tickInterval = time.Second
	// stepPause separates the steps of pending work.
	stepPause = 20 * time.Millisecond
	// stepCost is the cost after which a step starts no further scan.
	stepCost = 4 << 20
	// Scans after compactions may cost rescanRate per tick, and save up to rescanBurst.
	rescanRate  = 8 << 20
	rescanBurst = 512 << 20
	// retryTicks is how long a bucket that cannot be read is left alone.
	retryTicks = 60
	// sheddingTicks outlasts the splits between two moves, and the freeing of space for the next.
	sheddingTicks = 60
)

// Monitor keeps the statistics of one node. All methods are safe for concurrent use.
type Monitor struct {
	// Gauge is the load of the node, as of the last tick.
	Gauge load.Gauge
	// Sampler takes the node's reads, with their work in small writes. The Monitor adds the writes.
	Sampler load.Sampler

	cfg   Config
	sizes *sizes

	// running is set between Start and Stop, and scheduled while a step is due. outdated
	// asks that step to look at the replicas again.
	running, scheduled, outdated atomic.Bool
	// shedding counts down the ticks since a local range was last seen moving.
	shedding atomic.Int32

	// inbox is written by other goroutines. Its lock is held only briefly.
	inbox struct {
		sync.Mutex
		// writes has the ranges that applied anything since the last tick.
		writes map[uint64]*writes
		orders []*placementpb.SplitOrder
		// large has the sizes of the replicas above a bucket, and -1 for those that are not
		// measured. It is nil before the first report.
		large map[uint64]int64
	}

	// turn is held during a tick or step, and guards the remaining fields.
	turn  sync.Mutex
	ticks int
	// replicas are in key order.
	replicas []*replica
	byID     map[uint64]*replica
	tenants  *placementpb.TenantSet
	policy   *placementpb.Policy
	// urgent and compacted are the buckets that wait for a scan.
	urgent, compacted []*bucket
	compaction        uint64
	rescanBudget      int64
	// unreadable has the tick at which a scan failed, by the start of its bucket.
	unreadable map[string]int
	usage      Usage
	durations  [windowTicks]time.Duration
	reporter   reporter
	checkpoint *checkpoint
	// replay is nil once it has ended.
	replay *replay

	descriptors []*rangepb.RangeDescriptor // scratch
}

// writes is what a range applied during one tick.
type writes struct {
	revisions, versions, bytes int64
	keys                       [][]byte
}

// replica is what is known of one local replica.
type replica struct {
	desc *rangepb.RangeDescriptor
	// Its span consists of the segments [from, to).
	from, to int
	size     extent
	// complete is the highest result of Storage.Complete.
	complete int64

	// learner is set while the local replica is one.
	learner bool
	load    window
	recent  recentWrites
	// reads and readBytes are the node's counters at the last tick.
	reads, readBytes int64
	overloaded       bool
	// reported is nil until the replica is reported in the current session.
	reported *placementpb.RangeStats
	split    splitState
}

// New returns a Monitor with the stored sizes. It counts events, but does nothing else before Start.
func New(cfg Config) *Monitor {
	m := &Monitor{
		cfg: cfg, sizes: newSizes(cfg.Data, cfg.Storage.MVCC.GC, cmp.Or(cfg.BucketBytes, 2<<20)),
		rescanBudget: rescanBurst, unreadable: map[string]int{},
	}
	m.checkpoint = &checkpoint{Storage: cfg.Storage, sizes: m.sizes}
	m.replay = m.checkpoint.load()
	m.inbox.writes = map[uint64]*writes{}
	return m
}

// Start begins to measure and report. Call it once.
func (m *Monitor) Start() {
	m.running.Store(true)
	m.after(m.cfg.Grid.Align(tickInterval), m.tick)
	m.wake(true)
}

// Stop waits for the step in progress, starts no other, and completes the checkpoint.
func (m *Monitor) Stop() {
	m.turn.Lock()
	defer m.turn.Unlock()
	if m.running.Swap(false) {
		m.refresh()
		m.save(true)
	}
}

// Applied counts the events of a range, once their batch is committed.
func (m *Monitor) Applied(rangeID uint64, events []mvcc.Event) {
	if len(events) == 0 {
		return
	}
	m.sizes.apply(events)
	if m.Sampler.Active() {
		sampleWrites(&m.Sampler, rangeID, events)
	}
	m.inbox.Lock()
	defer m.inbox.Unlock()
	w := m.inbox.writes[rangeID]
	if w == nil {
		w = &writes{}
		m.inbox.writes[rangeID] = w
	}
	w.versions += int64(len(events))
	w.sample(events[0].Kv.Key)
	for i := range events {
		w.bytes += int64(len(events[i].Kv.Key) + len(events[i].Kv.Value))
		if i == 0 || events[i].Revision != events[i-1].Revision {
			w.revisions++
		}
	}
}

// Replaced says that a snapshot has replaced the versions of a span.
func (m *Monitor) Replaced(span rangepb.Span) {
	m.sizes.noteReplaced(span)
	m.wake(true)
}

// after schedules a tick or step.
func (m *Monitor) after(d time.Duration, f func()) {
	m.cfg.After(d, func() {
		m.turn.Lock()
		defer m.turn.Unlock()
		if m.running.Load() {
			f()
		}
	})
}

// wake schedules a step, unless one is due. outdated says that the replicas may have changed.
func (m *Monitor) wake(outdated bool) {
	if outdated {
		m.outdated.Store(true)
	}
	if m.running.Load() && !m.scheduled.Swap(true) {
		m.after(stepPause, m.step)
	}
}

func (m *Monitor) tick() {
	m.after(m.cfg.Grid.Align(tickInterval), m.tick)
	m.ticks++
	m.rescanBudget = min(m.rescanBudget+rescanRate, rescanBurst)
	if m.cfg.Hurry() {
		m.rescanBudget = rescanBurst
	}
	m.refresh()
	m.watchMoves()
	m.measureLoad()
	m.report(true)
	m.save(false)
	if m.hasScans() {
		m.wake(false)
	}
}

// Shedding reports whether a local range has a move in progress, or has lately had one. A move between other nodes counts,
// because this one may have to wait for it.
func (m *Monitor) Shedding() bool { return m.shedding.Load() > 0 }

func (m *Monitor) watchMoves() {
	left := max(m.shedding.Load()-1, 0)
	for _, r := range m.replicas {
		if incoming, _ := r.desc.Move(); incoming != nil {
			left = sheddingTicks
		}
	}
	m.shedding.Store(left)
}

// step does a bounded amount of pending work.
func (m *Monitor) step() {
	m.scheduled.Store(false)
	outdated := m.outdated.Swap(false)
	if outdated {
		m.refresh()
	}
	scanned := m.hasScans()
	m.scanSome()
	if (outdated || scanned) && !m.hasScans() {
		m.report(false)
	}
	if m.obeyOrder() || m.hasScans() {
		m.wake(false)
	}
}

// refresh catches up with splits, merges, tenants, snapshots and compactions, and plans the scans.
func (m *Monitor) refresh() {
	m.descriptors = m.cfg.Node.Replicas(m.descriptors[:0])
	changed := len(m.descriptors) != len(m.replicas) || slices.ContainsFunc(m.descriptors, func(d *rangepb.RangeDescriptor) bool {
		r := m.byID[d.RangeId]
		return r == nil || r.desc != d
	})
	if tenants, policy := m.cfg.Tenants(), m.cfg.Policy(); changed || tenants != m.tenants || policy != m.policy {
		m.tenants, m.policy = tenants, policy
		m.setReplicas(m.descriptors)
	}
	for _, s := range m.sizes.invalidateReplaced() {
		clear(m.unreadable)
		for _, r := range m.replicas {
			if r.desc.Span().Overlaps(s) {
				r.complete = 0
			}
		}
	}
	m.compaction = m.cfg.Node.Compaction()
	m.urgent, m.compacted = m.sizes.due(m.compaction)
}

// setReplicas replaces the list of replicas, and keeps what still holds of each.
func (m *Monitor) setReplicas(descriptors []*rangepb.RangeDescriptor) {
	slices.SortFunc(descriptors, func(a, b *rangepb.RangeDescriptor) int {
		return cmp.Or(bytes.Compare(a.Start, b.Start), cmp.Compare(a.RangeId, b.RangeId))
	})
	old, parents := m.byID, m.replicas
	estimates, inherited := estimateTrends(parents, descriptors), inheritWrites(parents, descriptors)
	m.replicas, m.byID = make([]*replica, len(descriptors)), make(map[uint64]*replica, len(descriptors))
	boundaries := [][]byte{{}}
	for i, d := range descriptors {
		r := old[d.RangeId]
		if r == nil {
			r = &replica{reads: m.cfg.Node.Reads(d.RangeId), readBytes: m.cfg.ReadBytes(d.RangeId)}
		}
		if r.desc == nil || r.desc.Epoch != d.Epoch {
			m.endProbe(r)
			r.split, r.recent = splitState{}, inherited[i]
			if r.desc != nil || estimates[i] > 0 {
				r.load = restarted(estimates[i])
			}
		}
		r.learner = m.cfg.NodeID != 0 && d.ReplicaOn(m.cfg.NodeID).GetLearner()
		r.desc, m.replicas[i], m.byID[d.RangeId] = d, r, r
		boundaries = append(boundaries, d.Start, d.End) // an empty End repeats the first
	}
	for _, r := range parents {
		if m.byID[r.desc.RangeId] == nil {
			m.endProbe(r)
		}
	}
	for _, t := range m.tenants.All() {
		boundaries = append(boundaries, t.Prefix, t.End())
	}
	for _, q := range m.policy.GetQuotas() {
		boundaries = append(boundaries, q.Prefix, rangepb.PrefixSpan(q.Prefix).End)
	}
	slices.SortFunc(boundaries, bytes.Compare)
	boundaries = slices.CompactFunc(boundaries, bytes.Equal)
	foreign := slices.Repeat([]bool{true}, len(boundaries))
	for _, r := range m.replicas {
		r.from, _ = slices.BinarySearchFunc(boundaries, r.desc.Start, bytes.Compare)
		if r.to = len(boundaries); len(r.desc.End) > 0 {
			r.to, _ = slices.BinarySearchFunc(boundaries, r.desc.End, bytes.Compare)
		}
		clear(foreign[r.from:r.to])
	}
	m.sizes.pin(boundaries, foreign)
}

func (m *Monitor) hasScans() bool {
	return m.replay != nil || len(m.urgent) > 0 || len(m.compacted) > 0 && m.rescanBudget > 0
}

// scanSome does a step of the replay, or else of the scans that are due.
func (m *Monitor) scanSome() {
	if m.replay != nil {
		if m.replay.step() {
			m.replay = nil
			m.refresh()
		}
		return
	}
	for spent := int64(0); spent < stepCost && m.hasScans(); {
		queue := &m.urgent
		if len(m.urgent) == 0 {
			queue = &m.compacted
		}
		rest, cost := m.scan((*queue)[0])
		if (*queue)[0] = rest; rest == nil {
			*queue = (*queue)[1:]
		}
		if spent += cost; queue == &m.compacted {
			m.rescanBudget -= cost
		}
	}
}

func (m *Monitor) scan(b *bucket) (rest *bucket, cost int64) {
	start := string(b.start)
	failedAt, failed := m.unreadable[start]
	if failed && m.ticks < failedAt+retryTicks {
		return nil, 0
	}
	rest, cost, err := m.sizes.scan(b, m.compaction)
	if err == nil {
		delete(m.unreadable, start)
		return rest, cost
	}
	if len(m.unreadable) == 0 {
		m.cfg.Logger.Warn("failed to measure range sizes; retrying in a minute", zap.Error(err))
	}
	m.unreadable[start] = m.ticks
	return nil, cost
}
