package watch

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Config says how a Hub runs.
type Config struct {
	// History is where watchers that are behind read.
	History History
	// EventsComplete returns the revision up to which History has all events above
	// after of the keys of [start, end), end empty for the end of the keyspace, that
	// were applied; see HistoryGrew.
	EventsComplete func(start, end []byte, after int64) int64
	// Floors returns revisions that no GC threshold is above, apart from the compacted revision.
	Floors func() mvcc.Thresholds
	// DemandChanged is told for which ranges Frontier.Follows has changed, other than by a cut. It
	// must not block or call the hub. Required with Frontier.OnDemand.
	DemandChanged func(rangeIDs []uint64)
	// Opened is called when a stream opens, without a lock.
	Opened func()
	// ProgressInterval is the time between progress notifications of the
	// watchers that asked for them (etcd/W15). Default 10 minutes.
	ProgressInterval time.Duration
	// Readers is the number of history reads under way at once. Default 2:
	// enough to keep a disk busy without taking the CPU from the writers.
	Readers int
	Limits  Limits
	Logger  *zap.Logger
}

// Cut takes a cut of the sequencer. It waits for the hub's lock only if the cut has recoveries: their watchers must
// end before the frontier passes the floor.
func (h *Hub) Cut(c *placementpb.Cut) {
	if c.Recoveries != nil {
		h.mu.Lock()
		h.streams.recovered(c.Recoveries)
		h.mu.Unlock()
	}
	h.frontier.Cut(c)
	h.wake()
}

// Applied takes a chunk of the feed of a range that has a replica on this node, whose
// history is at hand: what is missing before the chunk, as after a snapshot of Raft, is
// read there. The batch must be visible in the engine. It does not block.
func (h *Hub) Applied(c rangepb.FeedChunk, events []mvcc.Event) { h.take(&c, events, false) }

// Received is Applied for a feed from another node.
func (h *Hub) Received(c rangepb.FeedChunk, events []mvcc.Event) { h.take(&c, events, true) }

func (h *Hub) take(c *rangepb.FeedChunk, events []mvcc.Event, remote bool) {
	if fresh, moved := h.frontier.take(c, events, remote); moved || len(fresh) > 0 {
		h.wake()
	}
}

// Taken returns up to which revision the events of a span were taken: where a feed of it
// begins.
func (h *Hub) Taken(span rangepb.Span) int64 { return h.frontier.Taken(span) }

// Loaded takes what a replica of this node had resolved when its state was
// found on disk: to be called for each before the first cut.
func (h *Hub) Loaded(span rangepb.Span, resolved int64) {
	h.take(&rangepb.FeedChunk{Span: span, After: resolved, UpTo: resolved}, nil, false)
}

func (h *Hub) wake() { h.kick.Notify() }

// ReadHistory carries out one read of history for watchers that are behind and
// reports whether there was one. The tasks of the readers do it.
func (h *Hub) ReadHistory() bool {
	h.mu.Lock()
	task, ok := h.catchUp.nextTask()
	if h.census.heldBack > 0 {
		h.catchUp.rest.Notify()
	}
	h.mu.Unlock()
	if !ok {
		return false
	}
	res := task.Run(h.cfg.History)
	if res.err != nil && !errors.Is(res.err, mvcc.ErrCompacted) && !errors.Is(res.err, ErrLater) { // the first is for the clients
		h.cfg.Logger.Warn("failed to read history for watchers", zap.Error(res.err), zap.Int("watchers", len(task.riders)))
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.catchUp.taskDone(task, res)
	h.catchUp.wakeReaders() // this reader pauses
	if len(h.catchUp.retries.resting) > 0 {
		h.catchUp.rest.Notify()
	}
	return true
}

// Stats are figures for metrics and tests.
type Stats struct {
	// Stopped counts the streams whose clients have stopped reading, and Behind the watchers that lag.
	Streams, Stopped, Watchers, Behind int
	// BufferedBytes are the events that the hub keeps.
	// QueuedBytes wait to be sent on streams or are being sent: Limits bounds both.
	BufferedBytes, QueuedBytes int
	// Reads of history that were begun since the start, and the rows of the
	// revision index that they have walked: watchers that are behind together
	// share them.
	Reads, ReadRows int64
}

// Stats returns the hub's figures of this moment.
func (h *Hub) Stats() Stats {
	h.mu.Lock()
	defer h.mu.Unlock()
	return Stats{
		Streams: len(h.streams.open), Stopped: len(h.retention.stopped),
		Watchers: h.census.live, Behind: h.census.behind,
		BufferedBytes: h.tails.bytes(), QueuedBytes: h.budget.queued,
		Reads: h.catchUp.reads, ReadRows: h.catchUp.readRows,
	}
}
