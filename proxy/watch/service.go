package watch

import (
	"context"
	"errors"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Service drives a Hub: it is what the node's cuts and applied events go to
// and what the Watch calls take from. Writers never wait for watchers: what
// they bring is put into the hub's inbox, and everything else happens on the
// service's own goroutines.
type Service struct {
	cfg      Config
	frontier *Frontier
	hub      *Hub
	// kick wakes the dispatcher, each of work a reader of history, and rest the task that ends the
	// pauses of watchers whose history has failed.
	kick, rest background.Signal
	work       []background.Signal
	// own is the group of Start.
	own *background.Group
	// mu guards hub.
	mu sync.Mutex
}

// Config says how a Service runs.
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
	// must not block or call the service. Required with Frontier.OnDemand.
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

// NewService returns a service over frontier that is not running yet.
func NewService(frontier *Frontier, cfg Config) *Service {
	if cfg.ProgressInterval <= 0 {
		cfg.ProgressInterval = 10 * time.Minute
	}
	if cfg.Readers <= 0 {
		cfg.Readers = 2
	}
	s := &Service{
		cfg:      cfg,
		frontier: frontier,
		hub:      NewHub(frontier, cfg.Limits),
		work:     make([]background.Signal, cfg.Readers),
	}
	s.hub.eventsComplete, s.hub.floors, s.hub.demandChanged = cfg.EventsComplete, cfg.Floors, cfg.DemandChanged
	return s
}

// Cut takes a cut of the sequencer. It does not block.
func (s *Service) Cut(c *placementpb.Cut) {
	s.frontier.Cut(c)
	s.wake()
}

// Applied takes a chunk of the feed of a range that has a replica on this node, whose
// history is at hand: what is missing before the chunk, as after a snapshot of Raft, is
// read there. The batch must be visible in the engine. It does not block.
func (s *Service) Applied(c rangepb.FeedChunk, events []mvcc.Event) { s.take(&c, events, false) }

// Received is Applied for a feed from another node.
func (s *Service) Received(c rangepb.FeedChunk, events []mvcc.Event) { s.take(&c, events, true) }

func (s *Service) take(c *rangepb.FeedChunk, events []mvcc.Event, remote bool) {
	if fresh, moved := s.frontier.take(c, events, remote); moved || len(fresh) > 0 {
		s.wake()
	}
}

// Taken returns up to which revision the events of a span were taken: where a feed of it
// begins.
func (s *Service) Taken(span rangepb.Span) int64 { return s.frontier.Taken(span) }

// Loaded takes what a replica of this node had resolved when its state was
// found on disk: to be called for each before the first cut.
func (s *Service) Loaded(span rangepb.Span, resolved int64) {
	s.take(&rangepb.FeedChunk{Span: span, After: resolved, UpTo: resolved}, nil, false)
}

// Damaged says that the keys of [start, end) are not served here any more: their
// watchers end, and so do those that are created later.
func (s *Service) Damaged(start, end []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hub.Damaged(start, end)
}

// HistoryGrew says that EventsComplete may have grown.
func (s *Service) HistoryGrew() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hub.HistoryGrew()
	s.wakeReadersLocked()
}

// AwaitsHistory says whether a watcher waits for EventsComplete to grow.
func (s *Service) AwaitsHistory() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hub.AwaitsHistory()
}

func (s *Service) wake() { s.kick.Notify() }

// Step emits what the frontier allows. A task does it whenever there is news.
func (s *Service) Step() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hub.Step()
	s.wakeReadersLocked()
}

func (s *Service) wakeReadersLocked() {
	if len(s.hub.tasks) == 0 {
		return
	}
	for i := range s.work {
		s.work[i].Notify()
	}
}

// ReadHistory carries out one read of history for watchers that are behind and
// reports whether there was one. The tasks of the readers do it.
func (s *Service) ReadHistory() bool {
	s.mu.Lock()
	task, ok := s.hub.NextTask()
	if s.hub.AwaitsHistory() {
		s.rest.Notify()
	}
	s.mu.Unlock()
	if !ok {
		return false
	}
	res := task.Run(s.cfg.History)
	if res.err != nil && !errors.Is(res.err, mvcc.ErrCompacted) && !errors.Is(res.err, ErrLater) { // the first is for the clients
		s.cfg.Logger.Warn("failed to read history for watchers", zap.Error(res.err), zap.Int("watchers", len(task.riders)))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hub.TaskDone(task, res)
	s.wakeReadersLocked() // this reader pauses
	if len(s.hub.retries.resting) > 0 {
		s.rest.Notify()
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

// Stats returns the service's figures of this moment.
func (s *Service) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	all, behind := s.hub.Watchers()
	return Stats{
		Streams: len(s.hub.streams), Stopped: len(s.hub.stopped), Watchers: all, Behind: behind, BufferedBytes: s.hub.Buffered(), QueuedBytes: s.hub.queued,
		Reads: s.hub.reads, ReadRows: s.hub.readRows,
	}
}

// Client is one Watch call. Its methods may be called from any goroutine; Next by
// one at a time. While the stream's queue is full, because its client does not
// read, requests wait: their answers would come on top of it.
type Client struct {
	s      *Service
	stream *Stream
	ready  chan struct{}
	// room tells that the queue was drained, closed that the call has ended.
	room   chan struct{}
	closed chan struct{}
	taken  bool
}

// Open opens a stream. The caller closes it.
func (s *Service) Open() *Client {
	s.cfg.Opened()
	c := &Client{s: s, ready: make(chan struct{}, 1), room: make(chan struct{}, 1), closed: make(chan struct{})}
	s.mu.Lock()
	defer s.mu.Unlock()
	c.stream = s.hub.NewStream(func() { background.Wake(c.ready) })
	return c
}

// Create makes a watcher or queues its refusal.
func (c *Client) Create(r CreateRequest, admit Admit) { c.do(func() { c.stream.CreateIf(r, admit) }) }

// Cancel ends a watcher; current is the header's revision.
func (c *Client) Cancel(id, current int64) { c.do(func() { c.stream.Cancel(id, current) }) }

// Compact cancels a watcher as compacted at a revision. It does not wait for room in the stream.
func (c *Client) Compact(id, revision int64) {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	if w := c.stream.watchers[id]; w != nil && !c.stream.closed {
		c.s.hub.cancelCompacted(w, revision)
	}
}

// RequestProgress asks for progress up to current.
func (c *Client) RequestProgress(current int64) { c.do(func() { c.stream.RequestProgress(current) }) }

func (c *Client) do(fn func()) {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	for !c.stream.closed && c.stream.full() {
		c.s.mu.Unlock()
		select {
		case <-c.room:
		case <-c.closed:
		}
		c.s.mu.Lock()
		if !c.stream.full() {
			background.Wake(c.room) // others may wait, too
		}
	}
	fn()
	c.s.wakeReadersLocked()
	if len(c.s.hub.progress) > 0 {
		c.s.wake()
	}
}

// Full reports whether a request would wait now. A simulation asks first: what
// drives it must never wait.
func (c *Client) Full() bool {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	return !c.stream.closed && c.stream.full()
}

// Next waits for responses and hands them over; what it handed over before
// counts as sent. It fails with the context's error, or with the fault that
// ended the stream.
func (c *Client) Next(ctx context.Context) ([]*Response, error) {
	for {
		c.s.mu.Lock()
		if c.taken {
			c.taken = false
			c.stream.Drained()
			background.Wake(c.room)
		}
		out, err := c.stream.Take(), c.stream.Err()
		c.taken = len(out) > 0
		c.s.wakeReadersLocked()
		c.s.mu.Unlock()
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
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	if !c.stream.closed {
		close(c.closed)
	}
	c.stream.Close()
	c.s.wakeReadersLocked()
}
