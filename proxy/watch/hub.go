package watch

import (
	"bytes"
	"cmp"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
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
type Hub struct {
	cfg      Config
	frontier *Frontier
	// kick wakes the dispatcher, each of work a reader of history, and rest the task that ends the
	// pauses of watchers whose history has failed.
	kick, rest background.Signal
	work       []background.Signal

	// mu guards the rest, with all streams, groups and watchers. The exported methods take it. Nothing
	// does I/O or reads a clock under it.
	mu     sync.Mutex
	buffer buffer
	// view is the frontier as of the last step: everything that it calls complete
	// is in the tails of the groups.
	view view
	// match finds the groups by their spans; groups has them all, in an order that
	// depends on nothing but what was called.
	match  matcher[*group]
	groups []*group
	// visits are the groups that the step under way has to look at.
	visits []*group
	// visited is how many the last step has looked at.
	visited int
	// references is the length of all groups' lists of events together. holding are the groups that may have a tail.
	references int
	holding    []*group
	// lagging has the streams with watchers that are not at the end of the tail, each with what buffer.arrived was when
	// that began or it last took something. trimmedAt is what that was when they were last looked at.
	lagging   map[*Stream]int64
	trimmedAt int64
	// stopped has the streams that were suspended and have taken nothing since.
	stopped map[*Stream]bool
	// lost is the revision up to which the buffer may lack events of some keys.
	lost int64
	// tasks are watchers that wait for a catch-up read; waits numbers them.
	tasks []*watcher
	waits int64
	// retries has the watchers whose history could not be read.
	retries retries
	// reads of history that were begun, and the rows of those that are done.
	reads, readRows int64
	// running counts those in flight.
	running int
	// streams are those that are open, by number; opened counts them.
	streams map[int64]*Stream
	opened  int64
	// damaged are the spans that are not served.
	damaged []rangepb.Span
	// progress are the streams that wait for a progress response.
	progress []*Stream
	// emissions numbers what streams are given at once, from the tail or from history.
	emissions uint64
	watchers  int
	slow      int
	// borrower is the stream that keeps its whole limit although the queues are crowded, or nil.
	borrower *Stream
	// heldBack counts the watchers that wait for the events of a deletion of a span.
	heldBack int
	// queued is the sum of the streams' bytes, and excesses the part of it that principals have beyond theirs.
	queued, excesses int
	// principals are those with streams, by name.
	principals map[string]*principal
	// starving are those with starved streams.
	starving []*principal
	previous PreviousDemand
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

// inbox takes the events that feeds bring. It is bounded, like the buffer: writers never wait for the hub.
type inbox struct {
	events       []arrival
	bytes, limit int
	// missing covers what was skipped, or dropped for lack of room.
	missing gap
}

type arrival struct {
	mvcc.Event
	remote bool
}

// gap is events of a span, up to a revision, that the hub does not get.
type gap struct {
	span rangepb.Span
	upTo int64
}

// widen makes the gap cover another one too.
func (g *gap) widen(s rangepb.Span, upTo int64) {
	if g.upTo == 0 || bytes.Compare(s.Start, g.span.Start) < 0 {
		g.span.Start = s.Start
	}
	if g.upTo == 0 || len(g.span.End) > 0 && endsAfter(s.End, g.span.End) {
		g.span.End = s.End
	}
	g.upTo = max(g.upTo, upTo)
}

// NewHub returns a hub over a frontier that nobody uses yet. It has no watchers, and does not run before StartTasks.
func NewHub(f *Frontier, cfg Config) *Hub {
	cfg.ensureDefaults()
	f.mu.inbox.limit = cfg.Limits.BufferBytes
	return &Hub{
		cfg: cfg, frontier: f, match: newMatcher[*group](), streams: make(map[int64]*Stream),
		work:       make([]background.Signal, cfg.Readers),
		principals: make(map[string]*principal),
		lagging:    make(map[*Stream]int64),
		stopped:    make(map[*Stream]bool),
		buffer:     buffer{forms: ledger{limit: int64(cfg.Limits.BufferBytes / 4 * 3)}},
	}
}

// add takes events. If there is no room, it leaves all that it has to history.
func (in *inbox) add(events []mvcc.Event, remote bool) {
	for i := range events {
		in.bytes += sizeOf(&events[i])
		in.events = append(in.events, arrival{events[i], remote})
	}
	if in.bytes <= in.limit {
		return
	}
	for i := range in.events {
		in.missing.widen(rangepb.Span{}, in.events[i].Revision)
	}
	in.events, in.bytes = nil, 0
}

// drain moves what was applied into the buffer and into the groups that want it.
func (h *Hub) drain(in *inbox) {
	if in.missing.upTo > 0 {
		h.lose(in.missing)
	}
	for i := range in.events {
		e := newEvent(&in.events[i].Event)
		e.remote = in.events[i].remote
		switch {
		case !h.buffer.add(e):
		case e.span: // rare
			for _, g := range h.groups {
				if g.concerns(e) {
					h.give(g, e)
				}
			}
		default:
			h.match.each(e.kv.Key, func(g *group) { h.give(g, e) })
		}
	}
}

// AwaitsHistory says whether a watcher waits for HistoryGrew.
func (h *Hub) AwaitsHistory() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.heldBack > 0
}

// buffered returns the number of bytes held for watchers: of events, their encodings, and the
// places they have in groups.
func (h *Hub) buffered() int {
	return h.buffer.bytes + int(h.buffer.forms.bytes.Load()) + eventReference*h.references
}

// Step adds everything that the frontier allows to the tails, and wakes the streams that want it. A task does
// it whenever there is news.
func (h *Hub) Step() {
	h.mu.Lock()
	defer h.mu.Unlock()
	defer h.wakeReadersLocked()
	// What the inbox has shed is measured by what was dispatched, so by the view as it was.
	news := h.frontier.takeNews()
	h.drain(&news.inbox)
	if invariants.Enabled {
		h.verifyGroups()
	}
	h.view.learn(&news, h.visit)
	for _, g := range h.visits {
		g.visiting = false
		h.dispatch(g)
	}
	h.visited = len(h.visits)
	clear(h.visits)
	h.visits = h.visits[:0]
	h.trimTail()
	h.answerProgress()
	if invariants.Enabled {
		h.verifyQueuedBytes()
		h.verifyUnfollowed()
	}
}

// HistoryGrew says that Config.EventsComplete may have grown: the watchers that wait for
// the events of a deletion of a span look again.
func (h *Hub) HistoryGrew() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.unparkAll()
	h.wakeReadersLocked()
}

func (h *Hub) unparkAll() {
	for _, g := range h.groups {
		h.unpark(g)
	}
}

// drop ends a watcher.
func (h *Hub) drop(w *watcher) {
	h.setBehind(w, false)
	if w.group != nil {
		h.leave(w)
	}
	h.watchers--
	w.release()
	delete(w.stream.watchers, w.id)
}
