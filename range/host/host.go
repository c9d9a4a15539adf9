// Package host holds a node's ranges. It loads the replicas when they are needed, routes writes, latches and
// reads to them, carries their snapshots, and erases those that have left. Package remote serves the same calls to
// other nodes.
//
// It must never trust a peer, or decide where a replica belongs.
package host

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/store"
)

// Config says what a Host works with. All fields without a default are required.
type Config struct {
	replica.Config
	// Failed is called when a range was found damaged and noted in Host.Damaged, on any
	// goroutine; it must not block, nor call Readers.
	Failed func()
	// Elsewhere reports whether other nodes have a replica of a range, which serve when the one
	// here is damaged. It must not call Readers.
	Elsewhere func(rangeID uint64) bool
	// HalfKey estimates the middle of a span that is too large to be read.
	HalfKey func(rangepb.Span) ([]byte, error)
	// Meta is the member of the meta group, which the store drives beside the replicas.
	Meta store.Member
	// Measures takes what the ranges do. nil: nothing is measured, and no clock is
	// read for it.
	Measures Measures
	// ReadKey is told of each read that Measures is, with its first key and the bytes returned.
	ReadKey func(rangeID uint64, key []byte, bytes int)
	// Others are the other nodes of the cluster. They count as gone until NodeBack.
	Others    []uint64
	Snapshots SnapshotConfig
	// Prefetchers is the number of cold reads in flight. 0: 16.
	Prefetchers int
}

// Measures takes what the ranges do. All methods are called by many goroutines.
type Measures interface {
	// Wrote takes a write that a range has answered, with the time since it was
	// posted.
	Wrote(rangeID uint64, req *mvcc.Request, took time.Duration, err error)
	// Read takes a view of a range that was closed, with its share of the time since
	// it was opened.
	Read(rangeID uint64, took time.Duration)
	// ReadBytes takes bytes of keys and values that were read of a range.
	ReadBytes(rangeID uint64, n int)
}

// Host is the ranges of one node. All methods are safe for concurrent use once Open
// has returned.
type Host struct {
	// Readers is the reading side of the replicas.
	Readers *replica.Readers
	// Store drives the replicas; nil before Open.
	Store *store.Store
	// Snapshots are those of the replicas, to and from other nodes.
	Snapshots *Snapshots
	// Damaged are the ranges whose replica here is not served any more.
	Damaged *DamagedRanges
	// Eraser erases the replicas that their ranges have removed.
	Eraser *Eraser
	// Leaders hands over the ranges that this node leads.
	Leaders Leaders

	cfg Config
	log *zap.Logger
	// env is complete after Open.
	env replica.Env
	// hashAwaited is the result of HashAwaited.
	hashAwaited atomic.Int64
	splits      splitLog
	roster      *roster
	prefetch    prefetchQueue
	flow        replica.FlowController
	merges      *merges
	overtaking  *overtaking
	seeds       *seeds
	// leaving: Leaders.Leave was called.
	leaving atomic.Bool
	// fencePolls counts those that any replica was sent.
	fencePolls atomic.Uint64

	mu struct {
		sync.Mutex
		// gone are the nodes that are gone, in the order in which they went.
		gone []uint64
	}
}

// New returns the ranges of a node for reading. Nothing is loaded before Open.
func New(cfg Config) *Host {
	cfg.Limits.EnsureDefaults()
	h := &Host{Damaged: newDamagedRanges(), cfg: cfg, log: cfg.Logger, roster: newRoster()}
	h.Readers = replica.NewReaders(cfg.DB, cfg.MVCC, h.Damaged.add, h.failed)
	h.Leaders = Leaders{h}
	h.merges = &merges{h: h, stopping: map[uint64]takeover{}}
	h.mu.gone = slices.Clone(cfg.Others)
	h.overtaking = newOvertaking(h)
	h.seeds = newSeeds(h)
	h.Eraser = newEraser(h)
	h.Snapshots = newSnapshots(h, &h.cfg.Snapshots)
	return h
}

// LogBytes returns the size of the Raft logs of the loaded ranges. Safe for concurrent use.
func (h *Host) LogBytes() int64 {
	_, rows := h.cfg.LogBudget.Used()
	return int64(rows)
}

// EnsureBoundaries tells the counts where ranges begin, before anything is
// applied: a crash may have come between a split's batch and that note.
func (h *Host) EnsureBoundaries(ids []uint64) error {
	for _, id := range ids {
		d := h.Readers.Descriptor(id)
		if d == nil || len(d.Start) == 0 {
			continue
		}
		if err := h.cfg.MVCC.EnsureBoundary(d.Start); err != nil {
			return err
		}
	}
	return nil
}

// Open opens the store that drives the replicas; DB, Loader and Logger of its
// configuration are filled in. Who opens it starts and stops it.
func (h *Host) Open(cfg store.Config) (err error) {
	cfg.DB, cfg.Loader, cfg.Logger = h.cfg.DB, h.load, h.log
	h.Store, err = store.Open(cfg)
	h.env = replica.Env{
		Config: h.cfg.Config, Readers: h.Readers, Merges: h.merges, Carrier: h.Snapshots, Worker: h.Store,
		Began: h.began, LinkAllows: h.flow.Allows, FencePolls: h.fencePolls.Load,
	}
	return err
}

// StartFlowControl has the leaders hold writes back while linkFull reports true, until the group stops. delay
// returns for how long the oldest Raft message to a node has waited. Neither may block.
func (h *Host) StartFlowControl(g *background.Group, linkFull func() bool, delay func(node uint64) time.Duration, electionTimeout time.Duration) {
	h.flow.Start(g, replica.FlowConfig{NodeID: h.cfg.NodeID, LinkFull: linkFull, Delay: delay, MaxDelay: electionTimeout, Wake: h.Store.Load})
}

// HashAwaited returns the newest revision up to which a hash or a snapshot has waited for pending
// deletions, or 0.
func (h *Host) HashAwaited() int64 { return h.hashAwaited.Load() }

// awaitDeletions raises HashAwaited. A caller that loses a race retries anyway.
func (h *Host) awaitDeletions(rev int64) { h.hashAwaited.Store(max(rev, h.hashAwaited.Load())) }
