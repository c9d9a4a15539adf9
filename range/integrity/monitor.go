// Package integrity looks after the correctness of one node's data. It collects findings of
// corruption, has other nodes serve the affected ranges, keeps the node's CORRUPT alarm, rebuilds
// the revision index, hashes replicas and checks their derived state for proxy/admin, and keeps
// compaction from passing a replica that is corrupt or new. scrub*.go decides when the scrub checks
// which keys, paces it, and keeps its journal.
//
// It never repairs a replica's versions: the planner replaces it, and range/host erases it. Scheduling the scrub
// never wakes a range.
package integrity

import (
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/host"
)

// Directory lists the ranges of the cluster.
type Directory interface {
	ByID(rangeID uint64) *rangepb.RangeDescriptor
	Pieces(spans []mvcc.Access) []rangepb.Piece
}

// Routes is where the node's proxy sends the requests of each range.
type Routes interface {
	// HasOthers reports whether other nodes have a replica of a range.
	HasOthers(*rangepb.RangeDescriptor) bool
	// Lose stops using the local replica of a range.
	Lose(rangeID uint64)
	// Nudge wakes a range on all nodes that have it.
	Nudge(rangeID uint64)
}

// Compactor removes the garbage of compactions.
type Compactor interface {
	Await(want mvcc.Thresholds, done func(error)) (cancel func())
	AwaitStep()
	IsRemoving(start, end []byte) bool
}

// Config connects a Monitor to the rest of its node. All fields are required.
type Config struct {
	ClusterID       uint64
	ElectionTimeout time.Duration
	Store           *mvcc.Store
	Ranges          *host.Host
	Compactor       Compactor
	Routes          Routes
	Alarms          Alarms
	// Directory returns nil before the first cut.
	Directory func() Directory
	// CompleteFor is watch.Frontier.CompleteFor.
	CompleteFor func(rangeID uint64, span rangepb.Span, resolved int64) int64
	// HasCut reports whether the node has had its first cut.
	HasCut func() bool
	// FeedLost has another node feed the watchers of a range. EndWatchers ends those of a span.
	FeedLost    func(*rangepb.RangeDescriptor)
	EndWatchers func(start, end []byte)
	// UseIndex is told when the revision index goes out of use, and when it is rebuilt.
	UseIndex func(usable bool)
	// Query asks the sequencer for R and a range's m.
	Query func(*background.Task, *rangepb.RangeDescriptor) (*placementpb.QueryAnswer, error)
	// CPUQuota is the cores that the process may use, or 0 if there is no quota.
	CPUQuota float64
	// Yield returns the least rest of the scrub after it has worked for a time.
	Yield func(worked time.Duration) time.Duration
}

// Monitor knows what is corrupt on a node. It is safe for concurrent use once it is connected.
type Monitor struct {
	Index       Index
	Hasher      Hasher
	Compactions Compactions
	Scrub       Scrub
	Mismatches  Mismatches

	engine *engine.Engine
	log    *zap.Logger
	// cfg is nil until Connect.
	cfg *Config
	// outside is set by corruption that belongs to no single range.
	outside atomic.Bool
	// compactionStopped is such corruption too, but a rebuild of the index may end it.
	compactionStopped atomic.Bool
	// erased counts the corrupt replicas that were erased.
	erased atomic.Int64
	rescue rescue
}

// NewMonitor returns the monitor of an engine. Until Connect, only Index, Mismatches and Reroute
// may be used.
func NewMonitor(e *engine.Engine, log *zap.Logger, now func() time.Time) *Monitor {
	m := &Monitor{Index: Index{engine: e, log: log}, engine: e, log: log, rescue: rescue{engine: e}}
	m.Mismatches.log, m.Mismatches.rescue, m.Mismatches.limit.Interval = log, &m.rescue, mismatchLogInterval
	m.Mismatches.now, m.Mismatches.mu.counts = now, map[mvcc.MismatchKind]uint64{}
	m.rescue.load()
	return m
}

// Connect completes the monitor. It must be called before any replica runs.
func (m *Monitor) Connect(cfg Config) {
	m.cfg = &cfg
	if m.Index.Rebuilt() {
		m.rescue.note()
	}
	m.Hasher.m, m.Scrub.m = m, m
	m.Scrub.Journal = openScrubJournal(m.engine.DB, m.engine.Fault.Write)
	m.Scrub.Budget.Quota, m.Scrub.Budget.Yield = cfg.CPUQuota, cfg.Yield
	m.Compactions.cfg = m.cfg
}

// Start starts the tasks that keep the alarm and rebuild derived state.
func (m *Monitor) Start(g *background.Group) {
	m.keepAlarm(g)
	g.Every(distrustInterval, m.rebuildDistrusted)
	g.Go(m.Scrub.summarize)
	g.Go(m.reindex)
}

// Damaged returns the ranges whose local replica is corrupt and not served, in ascending order, and
// whether there is corruption that belongs to no single range.
func (m *Monitor) Damaged() (ranges []uint64, outside bool) {
	ranges, _ = m.cfg.Ranges.Damaged.List()
	return ranges, m.outside.Load() || m.compactionStopped.Load() || m.Index.lost.Load() || m.Index.beyondRepair.Load()
}

// Report records corruption that belongs to no single range.
func (m *Monitor) Report(what string, err error) {
	m.outside.Store(true)
	m.detected(what, err)
}

func (m *Monitor) detected(what string, err error) {
	m.log.Error("data corruption detected", zap.String("what", what), zap.Error(err))
	m.Index.Suspect()
}

// DeletionDamaged takes an error of the materialiser and reports whether one large deletion is
// corrupt. The others do not wait for that one.
func (m *Monitor) DeletionDamaged(err error) bool {
	ranges, ok := m.cfg.Ranges.BlockDeletion(err)
	if ok && len(ranges) == 0 {
		m.Report("a large deletion outside any local range", err)
	}
	return ok
}

// Reroute has other nodes serve the ranges whose local replica is corrupt, once the directory says
// which have them. It ends the watchers of a range that no other node has. Call it when a replica
// fails, and after each cut.
func (m *Monitor) Reroute() {
	if m.cfg == nil {
		return
	}
	dir := m.cfg.Directory()
	if dir == nil {
		return
	}
	for _, id := range m.cfg.Ranges.Damaged.Take(func(id uint64) bool { return dir.ByID(id) != nil }) {
		d := dir.ByID(id)
		if !m.cfg.Routes.HasOthers(d) {
			m.cfg.EndWatchers(d.Start, d.End)
			continue
		}
		m.log.Warn("local replica is corrupt; serving the range from other nodes", zap.Uint64("range", id))
		m.cfg.Routes.Lose(id)
		m.cfg.FeedLost(d)
	}
}

// Erased records that a corrupt replica was erased. If it was the last, the alarm is disarmed even
// if the node restarts first.
func (m *Monitor) Erased() {
	if ranges, outside := m.Damaged(); len(ranges) == 0 && !outside {
		m.rescue.note()
	} else {
		m.erased.Add(1)
	}
	if m.Index.beyondRepair.Load() || m.Index.suspected.Load() {
		m.Index.Suspect() // the replica may have prevented a rebuild
	}
}
