// Package store runs all replicas of a node on one engine. A worker per shard visits the members that have
// something to do, and all that they stage in a round is one engine batch with at most one sync. It must never
// interpret a request, or a Raft message beyond its type and size.
package store

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background/beat"
	"github.com/hawser-kv/hawser/internal/capacity/batching"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/range/engine"
)

// metaGroup has a worker of its own, with the index Config.Shards, so that its work never waits behind that of a range.
const metaGroup = durable.MetaGroupID

var (
	// ErrStopped answers what is sent to a store that has stopped.
	ErrStopped = errors.New("store: stopped")
	// ErrNoSpace refuses new writes while the disk is nearly full. It is also in
	// the chain of the fault when the engine ran into the end of the disk.
	ErrNoSpace = engine.ErrNoSpace
	// ErrReloaded answers what reaches a group while it is loaded again (Round.Reload).
	// Nothing was done for it.
	ErrReloaded = errors.New("store: the group begins again from its rows")
	// ErrNotServed is wrapped by the error of a Loader that another attempt would
	// not change: the group's data is damaged, or a newer release wrote it.
	ErrNotServed = errors.New("store: group is not served")
)

// Config says how a store works. Fields without a default are required.
type Config struct {
	// DB is the node's engine. The store commits to it and does not close it.
	DB *pebble.DB
	// Loader makes the member of a group, on the worker. An error refuses what
	// waited for it; one that wraps ErrNotServed closes the slot for good.
	Loader func(id uint64) (Member, error)
	// Fault is shared with others who write to DB; see there.
	Fault     *engine.Fault
	Logger    *zap.Logger
	Transport Transport
	// Shards is the number of workers that the ranges are spread over. A range starts
	// on the worker of its id modulo Shards, and moves by load. Default 1.
	Shards int
	// BusyBytes is the work in ten ticks from which a worker gives ranges to idler ones.
	// Default 4 MiB, or a few thousand small writes.
	BusyBytes int64
	// TickInterval is the time between two ticks. Default 100 ms.
	TickInterval time.Duration
	// Grid aligns the ticks with the node's other periodic work.
	Grid beat.Grid
	// MaxSyncs bounds the syncs of a shard in flight beyond which members are
	// asked not to append (Round.CanPropose). 2 keep the disk busy. Default 2.
	MaxSyncs int
	// MaxBatchBytes ends a round: members that are still ready come first in
	// the next. A member may stage more than that at once. Default 4 MiB.
	MaxBatchBytes int
	// MaxPasses bounds how often a round goes over members that have got
	// something new meanwhile. Default 16.
	MaxPasses int
	// MaxItems bounds the items of one inbox that are handled before the next
	// member has its turn. Default 1024.
	MaxItems int
	// Pacer gives the workers their turns under Start.
	Pacer *batching.Pacer

	// FreeBytes says how much room the engine's disk has; see LowSpace.
	FreeBytes func() (uint64, error)
	// Reserve returns the room that is left for what is under way, compactions and deletes. It must not block.
	Reserve func() uint64

	// Timings are told how long things take. Under Start only: who drives the store
	// itself has a time of its own.
	Timings Timings

	// BeforeCommit is called by the worker before each engine commit. An error
	// is a fault, as if the engine had answered it. For tests: a crash between
	// any two engine writes.
	BeforeCommit func(shard int, b *pebble.Batch, sync bool) error
	// ManualSync leaves the end of each sync to the caller of SyncNext, who is
	// also the caller of RunRound. Start is not allowed.
	ManualSync bool
}

// Timings take durations. They are called by the shards' workers.
type Timings struct {
	// Write: a batch was given to the engine, which put it into its log's buffer and
	// its memtable.
	Write func(time.Duration)
	// Commit: a batch was given to the engine and became durable.
	Commit func(time.Duration)
	// Round: a worker did a round in which there was something to do. All ranges of
	// the shard waited for it.
	Round func(time.Duration)
}

func (c *Config) ensureDefaults() {
	c.Shards = cmp.Or(c.Shards, 1)
	c.BusyBytes = cmp.Or(c.BusyBytes, 4<<20)
	c.TickInterval = cmp.Or(c.TickInterval, 100*time.Millisecond)
	c.MaxSyncs = cmp.Or(c.MaxSyncs, 2)
	c.MaxBatchBytes = cmp.Or(c.MaxBatchBytes, 4<<20)
	c.MaxPasses = cmp.Or(c.MaxPasses, 16)
	c.MaxItems = cmp.Or(c.MaxItems, 1024)
}

// Store hosts the members of a node.
type Store struct {
	cfg    Config
	shards []*shard
	// moved has the ranges that have left the worker that their id selects. It is copied on write, under
	// moving and the locks of both shards.
	moved atomic.Pointer[map[uint64]*shard]
	// moving admits one move at a time. Only its holder may lock two shards.
	moving sync.Mutex

	// unflushed says that the transport has heartbeats that wait for another worker's round.
	unflushed atomic.Bool
	// low: see LowSpace. Only PollSpace changes it.
	low  atomic.Bool
	free atomic.Uint64
	// ticks counts calls of Tick. Up to tick repeatUntil, the heartbeats of late workers are repeated.
	ticks, repeatUntil atomic.Int64

	stop     context.CancelFunc
	workers  sync.WaitGroup
	stopOnce sync.Once
}

// Open returns a store that has loaded nothing. Drive it with Start, or with
// RunRound, Tick and, under ManualSync, SyncNext from one thread.
func Open(cfg Config) (*Store, error) {
	cfg.ensureDefaults()
	s := &Store{cfg: cfg}
	s.moved.Store(&map[uint64]*shard{})
	for i := range cfg.Shards + 1 {
		s.shards = append(s.shards, newShard(s, i))
	}
	if err := s.PollSpace(); err != nil {
		return nil, err
	}
	return s, nil
}

// Workers is the number of shards, that of the meta group included: RunRound and
// SyncNext take an index below it.
func (s *Store) Workers() int { return len(s.shards) }

// shardOf returns a group's worker. That stays true on the worker itself, and under its lock.
func (s *Store) shardOf(id uint64) *shard {
	if id == metaGroup {
		return s.shards[s.cfg.Shards]
	}
	if sh := (*s.moved.Load())[id]; sh != nil {
		return sh
	}
	return s.shards[id%uint64(s.cfg.Shards)]
}

// Post puts an item into the inbox of a group, whose member is loaded if it is
// not in memory, and wakes the worker. Safe for concurrent use, also from
// members and callbacks; it never calls the member.
func (s *Store) Post(id uint64, ev any) {
	if m, ok := ev.(*raftpb.Message); ok {
		s.noteLargeEntries(m)
	}
	if err := s.shardOf(id).post(id, ev); err != nil {
		Refuse(ev, err)
	}
}

// Refuse answers an inbox item with an error, if its sender waits for an answer.
func Refuse(ev any, err error) {
	if r, ok := ev.(Refuser); ok {
		r.Refuse(err)
	}
}

// Load has the member of a group loaded if it is not, and flushed.
func (s *Store) Load(id uint64) { s.Post(id, nil) }

// Failed is closed when a fault has stopped the store. Err tells which.
func (s *Store) Failed() <-chan struct{} { return s.cfg.Fault.Failed() }

// Err returns the fault that stopped the store, nil if none did.
func (s *Store) Err() error { return s.cfg.Fault.Err() }

// fail stops the store: nothing is committed from here on. The first fault
// counts. Members are closed by their workers.
func (s *Store) fail(err error) {
	if s.cfg.Fault.Set(err) {
		s.cfg.Logger.Error("storage engine failed", zap.Error(s.Err()))
	}
}

// Stats are counters of a shard since Open.
type Stats struct {
	Rounds, Commits, Syncs, BatchBytes, Loads, Unloads uint64
	// Loaded members and syncs in flight now.
	Loaded, Syncing int
}

// Stats returns the counters of all shards together. Safe for concurrent use.
func (s *Store) Stats() Stats {
	var sum Stats
	for _, sh := range s.shards {
		c := &sh.counters
		sum.Rounds += c.rounds.Load()
		sum.Commits += c.commits.Load()
		sum.Syncs += c.syncs.Load()
		sum.BatchBytes += c.batchBytes.Load()
		sum.Loads += c.loads.Load()
		sum.Unloads += c.unloads.Load()
		sum.Loaded += int(c.loaded.Load())
		sum.Syncing += int(c.syncing.Load())
	}
	return sum
}
