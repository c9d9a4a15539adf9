package watch

import (
	"cmp"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/invariants"
)

// Hub is the state machine that hands events to watchers: it holds the events
// that were applied on this node until they may be emitted, and sends each
// watcher what its frontier allows, in revision order, all events of a
// revision together, none twice and none left out (revisions.md R6;
// etcd/W1 to etcd/W18).
//
// Watchers of the same span form a group, which lists the events of its span. A
// watcher is a position in them, from which its stream's sender takes (Stream.Take).
// Watchers that are behind that list share reads of history (ReadHistory).
//
// The work of a step follows the events, the ranges that have moved and the groups
// that get something; neither all groups nor all ranges are looked at, and a change
// of the directory concerns no group but those that wait for the ranges it changes.
//
// Writers never wait for watchers: what they bring goes to the Frontier, which has a lock of its
// own, and everything else happens in the hub's tasks (tasks.go).
//
// The hub itself only takes the lock and calls its parts. A part knows the parts that it is given in NewHub, and
// reaches any other only by handing a watcher on: see watcher.settle, and the methods of Stream.
type Hub struct {
	cfg      Config
	frontier *Frontier
	// kick wakes the task that calls Step.
	kick background.Signal

	// mu guards the parts, with all streams, groups and watchers. The hub's exported methods and those of Client take
	// it. Nothing does I/O or reads a clock under it. It is taken before the frontier's lock.
	mu sync.Mutex

	// These bring an event from the inbox to the tails of its groups, and drop it again.
	view       view
	tails      tails
	groups     groupSet
	dispatcher dispatcher
	retention  retention

	// These serve the streams and their watchers.
	streams  streamSet
	budget   queueBudget
	progress progressWaiters
	catchUp  catchUp
	census   census
}

// Limits bound what the hub holds in memory. Zero means the default.
type Limits struct {
	// BufferBytes bounds the events that the hub keeps, with their encodings. Beyond it, the
	// oldest are left to history. Default 64 MiB.
	BufferBytes int
	// StreamBytes is what may wait to be sent on one stream before its watchers stop reading
	// history. A read brings half of it. Default 16 MiB.
	StreamBytes int
	// QueuedBytes bounds the same over all streams; beyond it, or beyond its principal's
	// part, a stream is full with a small fraction of both. Default 256 MiB.
	QueuedBytes int
	// CatchUpRevisions bounds the distinct revisions of one catch-up
	// response. Default 1000, as etcd's (etcd/W10).
	CatchUpRevisions int
	// CatchUpBytes is the size from which a revision in history is large: the rest of it is
	// kept in runs. Default 1 MiB.
	CatchUpBytes int
	// ReadBytes bounds what one read of history brings for all streams, except that one
	// revision is never cut. Default 32 MiB.
	ReadBytes int
	// ReadRows bounds the rows of the revision index that one read walks,
	// except that one revision is never cut. Default 65,536.
	ReadRows int
	// SearchedEvents bounds the buffered events that a new watcher searches. With more, it
	// starts from history. Default 4,096.
	SearchedEvents int
}

func (c *Config) ensureDefaults() {
	c.ProgressInterval = cmp.Or(max(c.ProgressInterval, 0), 10*time.Minute)
	c.Readers = cmp.Or(c.Readers, 2)
	l := &c.Limits
	l.BufferBytes = cmp.Or(l.BufferBytes, 64<<20)
	l.StreamBytes = cmp.Or(l.StreamBytes, 16<<20)
	l.QueuedBytes = cmp.Or(l.QueuedBytes, 256<<20)
	l.CatchUpRevisions = cmp.Or(l.CatchUpRevisions, 1000)
	l.CatchUpBytes = cmp.Or(l.CatchUpBytes, 1<<20)
	l.ReadBytes = cmp.Or(l.ReadBytes, 32<<20)
	l.ReadRows = cmp.Or(l.ReadRows, 1<<16)
	l.SearchedEvents = cmp.Or(l.SearchedEvents, 4096)
}

// NewHub returns a hub over a frontier that nobody uses yet. It has no watchers, and does not run before StartTasks.
func NewHub(f *Frontier, cfg Config) *Hub {
	cfg.ensureDefaults()
	f.mu.inbox.limit = cfg.Limits.BufferBytes
	h := &Hub{cfg: cfg, frontier: f}
	limits := &h.cfg.Limits
	h.tails = tails{limits: limits, view: &h.view, buffer: buffer{forms: ledger{limit: int64(limits.BufferBytes / 4 * 3)}}}
	h.groups = groupSet{frontier: f, demandChanged: cfg.DemandChanged, tails: &h.tails, match: newMatcher[*group]()}
	h.streams = streamSet{open: make(map[int64]*Stream)}
	h.budget = queueBudget{limits: limits, principals: make(map[string]*principal)}
	h.catchUp = catchUp{
		cfg: &h.cfg, frontier: f, view: &h.view, tails: &h.tails, budget: &h.budget,
		work: make([]background.Signal, cfg.Readers),
	}
	h.dispatcher = dispatcher{view: &h.view, tails: &h.tails, groups: &h.groups, catchUp: &h.catchUp}
	h.retention = retention{
		limits: limits, view: &h.view, tails: &h.tails, groups: &h.groups, dispatcher: &h.dispatcher, catchUp: &h.catchUp,
		lagging: make(map[*Stream]int64), stopped: make(map[*Stream]bool),
	}
	return h
}

// AwaitsHistory says whether a watcher waits for HistoryGrew.
func (h *Hub) AwaitsHistory() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.census.heldBack > 0
}

// Step adds everything that the frontier allows to the tails, and wakes the streams that want it. A task does
// it whenever there is news.
func (h *Hub) Step() {
	h.mu.Lock()
	defer h.mu.Unlock()
	defer h.catchUp.wakeReaders()
	news := h.frontier.takeNews()
	h.dispatcher.step(&news)
	h.retention.trim()
	h.progress.answer()
	if invariants.Enabled {
		h.budget.verify(h.streams.open)
		h.groups.verifyUnfollowed()
		h.verifyStates()
	}
}

// HistoryGrew says that Config.EventsComplete may have grown: the watchers that wait for
// the events of a deletion of a span look again.
func (h *Hub) HistoryGrew() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.unparkAll()
	h.catchUp.wakeReaders()
}

// unparkAll has the parked watchers of all groups ask for history again.
func (h *Hub) unparkAll() {
	for _, g := range h.groups.all {
		h.catchUp.unpark(g)
	}
}
