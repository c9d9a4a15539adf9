package replica

import (
	"cmp"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftgroup"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// Config is what the replicas of a node need of it. Its functions must not block.
type Config struct {
	NodeID uint64
	DB     *pebble.DB
	MVCC   *mvcc.Store
	Link   SequencerLink
	Events EventSink
	// Silent reports whether a node does not answer this one, though its connection is open. It
	// is asked about nodes without a replica.
	Silent func(nodeID uint64) bool
	// SpaceElsewhere reports whether another voter of a range can lead it while this node is low on
	// space. Puts are then accepted.
	SpaceElsewhere func(rangeID uint64) bool
	// Pressure says how far the engine is behind, or the moves that free its disk, from 0 to capacity.MaxPressure.
	Pressure func() int
	// FeedPressure says how far other nodes are behind with the feeds of a range, from 0 to MaxFollowerPressure.
	FeedPressure func(rangeID uint64) int
	// Home returns the sequencer's node, or 0. Its replica is the first to campaign.
	Home func() uint64
	// Prefers reports whether the rule of a key wants a node to lead. Such nodes campaign before all others.
	Prefers func(key []byte, nodeID uint64) bool
	// LogBudget bounds what the logs of all ranges keep for followers.
	LogBudget *raftlog.Budget
	// LogLimit is that of raftgroup.Config for a range.
	LogLimit func(rangeID uint64) uint64
	Logger   *zap.Logger
	Limits   Limits
	// ElectionTicks, KeepEntries, MaxLogBytes and Seed are the Raft group's; zero: its defaults.
	ElectionTicks                  int
	KeepEntries, MaxLogBytes, Seed uint64
}

// Env is what the replicas of a node share: its Config, and what their host adds. It is immutable once
// a replica runs. Its functions are called on the worker, and must not block.
type Env struct {
	Config
	Readers *Readers
	Merges  Merges
	Carrier Carrier
	Worker  Worker
	// Began is called when a split has begun a replica here and its rows are visible.
	Began func(*rangepb.RangeDescriptor)
	// LinkAllows reports whether the node's link can carry the copies of a write now. If not, it has the
	// replica flushed again soon. waited says that it has refused this write before.
	LinkAllows func(desc *rangepb.RangeDescriptor, bytes int, waited bool) bool
	// FencePolls counts the fence polls (R13) that the node has received, for any range.
	FencePolls func() uint64
}

// newGroup returns the Raft group of a replica. prefers is that of raftgroup.Config.
func (e *Env) newGroup(log *raftlog.Log, replicaID uint64, machine raftgroup.Machine, prefers func(uint64) bool) (*raftgroup.Group, error) {
	id := log.ID()
	return raftgroup.New(raftgroup.Config{
		ID: id, ReplicaID: replicaID, Log: log, Machine: machine, Logger: e.Logger, ElectionTicks: e.ElectionTicks, Seed: e.Seed,
		Budget: e.LogBudget, KeepEntries: e.KeepEntries, MaxLogBytes: e.MaxLogBytes, Prefers: prefers,
		SlackTicks: e.Worker.SlackTicks, LogLimit: func() uint64 { return e.LogLimit(id) },
	})
}

// Carrier sends and installs the snapshots of ranges.
type Carrier interface {
	raftgroup.Carrier
	// Demand says that writes wait for the snapshots that a range is sending.
	Demand(rangeID uint64)
}

// SequencerLink is the node's end of the conversation with the sequencer (S).
type SequencerLink interface {
	// Send takes a message whose Body and Session are set; the link fills in the
	// rest and drops it if that session is over. It must not block. Answers come
	// through the inbox.
	Send(*placementpb.ToSequencer)
	// Session returns the epoch e of the sequencer that the node listens to and
	// the node's session with it. ok is false while there is none. Neither ever
	// goes back.
	Session() (epoch, session uint64, ok bool)
}

// EventSink is told what became visible, in the order of revisions: the chunks of a range
// follow on each other, the first on what the replica had resolved when it was loaded. It
// must not block, and must not change the events.
type EventSink interface {
	Applied(c rangepb.FeedChunk, events []mvcc.Event)
}

// Round is what a replica needs of a round of the store (store.Round).
type Round interface {
	raftgroup.Round
	CanPropose() bool
	LowSpace() bool
	Again()
	Unload()
	Doze(ticks int)
	Reload()
	Fail(err error)
	FailStore(err error)
}

// Limits bound what a replica holds. Zero fields mean the defaults.
type Limits struct {
	// MaxQueued is how many writes and latches may wait or be on their way at
	// once; more are refused with ErrTooManyRequests. Default 5000, as etcd
	// (etcd/X9). The system's own latches have a reserve beyond it.
	MaxQueued int
	// MaxQueuedBytes bounds the same in bytes of requests. Default 64 MiB.
	MaxQueuedBytes int
	// MaxInflightBytes is how many bytes may be proposed and not applied;
	// above it nothing new is evaluated. More hides the latency of a slow disk,
	// and costs memory. Default 16 MiB.
	MaxInflightBytes int
	// TargetEntryBytes is the size at which a Raft entry is closed and the next
	// begun. Default 256 KiB, raft's message size; 64 MiB at most.
	TargetEntryBytes int
	// IdleTicks is how long a range without writes stays active (R10), more than
	// SilentTicks: a transaction wakes all its ranges when it begins, and latches the
	// last one when it holds the others. Default 300.
	IdleTicks int
	// SilentTicks is how long a latch is held before the sequencer is asked to
	// abort its owner, and again after each such time (R7); if the owner's node is not
	// heard RetryTicks are enough. Default 50.
	SilentTicks int
	// RetryTicks is the pause before a refused or unanswered request to the
	// sequencer is repeated. Default 5.
	RetryTicks int
	// AbdicateTicks is how long a leader of several voters goes on without a
	// sequencer before it offers leadership to another (R3), and how long a replica without
	// a leader keeps requests. Default 10, an election timeout.
	AbdicateTicks int
	// WaitTicks is how long a request waits for evaluation before it is given up
	// with ErrDropped. Default 100.
	WaitTicks int
	// HoldTicks is the age at which a write is refused with ErrTooManyRequests if overload still holds it
	// back. Its earlier attempts count too, by TickMillis. Defaults 56 and 100.
	HoldTicks, TickMillis int
	// MaxEvaluationRows and MaxEvaluationBytes bound what the evaluation of one
	// write may look at on the worker, which all ranges of a shard wait for
	// (mvcc.Budget): wider ones are refused with ErrTooWide. Default 2,000 rows,
	// a millisecond or two, and 1 MiB.
	MaxEvaluationRows, MaxEvaluationBytes int
	// MaxDeletedKeys is how many keys the deletes of intervals in one write may end on
	// the worker; of wider ones the sender makes deletions of spans. Default 4,096,
	// some 20 ms with their application.
	MaxDeletedKeys int
}

// EnsureDefaults fills the zero fields. The replicas need it to have run.
func (l *Limits) EnsureDefaults() {
	l.MaxQueued = cmp.Or(l.MaxQueued, 5000)
	l.MaxQueuedBytes = cmp.Or(l.MaxQueuedBytes, 64<<20)
	l.MaxInflightBytes = cmp.Or(l.MaxInflightBytes, 16<<20)
	l.TargetEntryBytes = min(cmp.Or(l.TargetEntryBytes, 256<<10), maxTargetEntryBytes)
	l.IdleTicks = cmp.Or(l.IdleTicks, 300)
	l.SilentTicks = cmp.Or(l.SilentTicks, 50)
	l.RetryTicks = cmp.Or(l.RetryTicks, 5)
	l.AbdicateTicks = cmp.Or(l.AbdicateTicks, 10)
	l.WaitTicks = cmp.Or(l.WaitTicks, 100)
	l.HoldTicks = cmp.Or(l.HoldTicks, 56)
	l.TickMillis = cmp.Or(l.TickMillis, 100)
	l.MaxEvaluationRows = cmp.Or(l.MaxEvaluationRows, 2000)
	l.MaxEvaluationBytes = cmp.Or(l.MaxEvaluationBytes, 1<<20)
	l.MaxDeletedKeys = cmp.Or(l.MaxDeletedKeys, 4096)
}
