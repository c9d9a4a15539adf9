package watch

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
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

// Cut takes a cut of the sequencer. It does not block.
func (h *Hub) Cut(c *placementpb.Cut) {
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

func (h *Hub) wakeReadersLocked() {
	if len(h.tasks) == 0 {
		return
	}
	for i := range h.work {
		h.work[i].Notify()
	}
}

// ReadHistory carries out one read of history for watchers that are behind and
// reports whether there was one. The tasks of the readers do it.
func (h *Hub) ReadHistory() bool {
	h.mu.Lock()
	task, ok := h.nextTask()
	if h.heldBack > 0 {
		h.rest.Notify()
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
	h.taskDone(task, res)
	h.wakeReadersLocked() // this reader pauses
	if len(h.retries.resting) > 0 {
		h.rest.Notify()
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
		Streams: len(h.streams), Stopped: len(h.stopped), Watchers: h.watchers, Behind: h.slow, BufferedBytes: h.buffered(), QueuedBytes: h.queued,
		Reads: h.reads, ReadRows: h.readRows,
	}
}

// Client is one Watch call. Its methods may be called from any goroutine; Next by
// one at a time. While the stream's queue is full, because its client does not
// read, requests wait: their answers would come on top of it.
type Client struct {
	hub    *Hub
	stream *Stream
	ready  chan struct{}
	// room tells that the queue was drained, closed that the call has ended.
	room   chan struct{}
	closed chan struct{}
	taken  bool
}

// Open opens a stream. The caller closes it.
func (h *Hub) Open() *Client {
	h.cfg.Opened()
	c := &Client{hub: h, ready: make(chan struct{}, 1), room: make(chan struct{}, 1), closed: make(chan struct{})}
	h.mu.Lock()
	defer h.mu.Unlock()
	c.stream = h.newStream(func() { background.Wake(c.ready) })
	return c
}

// Create makes a watcher or queues its refusal.
func (c *Client) Create(r CreateRequest, admit Admit) { c.do(func() { c.stream.CreateIf(r, admit) }) }

// Cancel ends a watcher; current is the header's revision.
func (c *Client) Cancel(id, current int64) { c.do(func() { c.stream.Cancel(id, current) }) }

// Compact cancels a watcher as compacted at a revision. It does not wait for room in the stream.
func (c *Client) Compact(id, revision int64) {
	c.hub.mu.Lock()
	defer c.hub.mu.Unlock()
	if w := c.stream.watchers[id]; w != nil && !c.stream.closed {
		c.hub.cancelCompacted(w, revision)
	}
}

// RequestProgress asks for progress up to current.
func (c *Client) RequestProgress(current int64) { c.do(func() { c.stream.RequestProgress(current) }) }

func (c *Client) do(fn func()) {
	c.hub.mu.Lock()
	defer c.hub.mu.Unlock()
	for !c.stream.closed && c.stream.full() {
		c.hub.mu.Unlock()
		select {
		case <-c.room:
		case <-c.closed:
		}
		c.hub.mu.Lock()
		if !c.stream.full() {
			background.Wake(c.room) // others may wait, too
		}
	}
	fn()
	c.hub.wakeReadersLocked()
	if len(c.hub.progress) > 0 {
		c.hub.wake()
	}
}

// Full reports whether a request would wait now. A simulation asks first: what
// drives it must never wait.
func (c *Client) Full() bool {
	c.hub.mu.Lock()
	defer c.hub.mu.Unlock()
	return !c.stream.closed && c.stream.full()
}

// Next waits for responses and hands them over; what it handed over before
// counts as sent. It fails with the context's error, or with the fault that
// ended the stream.
func (c *Client) Next(ctx context.Context) ([]*Response, error) {
	for {
		c.hub.mu.Lock()
		if c.taken {
			c.taken = false
			c.stream.Drained()
			background.Wake(c.room)
		}
		out, err := c.stream.Take(), c.stream.Err()
		c.taken = len(out) > 0
		c.hub.wakeReadersLocked()
		c.hub.mu.Unlock()
		switch {
		case len(out) > 0:
			return out, nil
		case err != nil:
			return nil, err
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-c.ready:
		}
	}
}

// Close ends the stream and its watchers.
func (c *Client) Close() {
	c.hub.mu.Lock()
	defer c.hub.mu.Unlock()
	if !c.stream.closed {
		close(c.closed)
	}
	c.stream.Close()
	c.hub.wakeReadersLocked()
}
