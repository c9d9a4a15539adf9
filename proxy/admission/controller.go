// Package admission decides when a node starts its clients' requests. It keeps only as much work in flight as the
// cluster serves without delay, and holds the rest in queues that are fair between clients. It also has the clients'
// shares of a server's budgets (fairshare*.go), and the limits of users and tenants (userlimit.go, ratelimit.go). See
// DESIGN.md.
//
// It must never hold back a keep-alive, a health check or Raft. The Controller is a state machine with no goroutine or
// clock of its own.
package admission

import (
	"cmp"
	"container/list"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
)

// ErrOverloaded rejects a request before any of it has run.
var ErrOverloaded = errors.New("admission: the node cannot serve the request in time")

// ErrMemoryFull is the ErrOverloaded of a request that found too little of Config.MaxBytes free.
var ErrMemoryFull = fmt.Errorf("%w: other requests hold the memory", ErrOverloaded)

// ErrWritesHeld is the ErrOverloaded of a write for which the router has no memory.
var ErrWritesHeld = fmt.Errorf("%w: the ranges hold too many writes", ErrOverloaded)

// Config says what a Controller is made of. Its functions must not block.
type Config struct {
	// Now returns the time since a fixed moment. After calls f once, d from now, never inline.
	Now   func() time.Duration
	After func(d time.Duration, f func()) (stop func())
	// MaxBytes bounds the memory of waiting and running requests. Spared ones have half as much
	// again. 0: 512 MiB.
	MaxBytes int64
	// HasSpareMemory reports whether the process uses so little memory that small requests may exceed MaxBytes. nil: never.
	HasSpareMemory func() bool
	// MaxWait is the longest time that a request other than a list waits. 0: 3.5 s.
	MaxWait time.Duration
	// Cores is the number of processors, of which scans leave a quarter, or one, to other work.
	Cores int
	// Window, if set, is the lowest limit of every lane. The simulation sets it to a few requests.
	Window int64
	// Congested reports whether the node's link has had a queue lately.
	Congested func() bool
	// Background is the node's budget for background work.
	Background *workbudget.Budget
}

const (
	// A request that runs longer than stuckAfter waits for something other than capacity, such as
	// a range without a leader. It no longer counts against its window, so other ranges are served.
	stuckAfter = 250 * time.Millisecond
	// scanStuckAfter is the same for the slice of a scan, which then waits for the disk.
	scanStuckAfter = 30 * time.Millisecond
	// listWaits is how many times MaxWait a list may wait. Clients list when they reconnect, all at once, and a
	// rejection would only have them ask again.
	listWaits = 4
	// tick is the resolution of these limits.
	tick = 10 * time.Millisecond
	// overloadPeriod is how long a node counts as overloaded after a rejection. It spans the gaps
	// between rejections, in which clients back off and queues fill again.
	overloadPeriod = 10 * time.Second
	// smallWindow is the lowest limit for reads and for small writes. It fills the batches of membersPerWindow members.
	smallWindow, membersPerWindow = 256 * requestCost, 3
)

// Controller admits the requests of one node. It is safe for concurrent use.
type Controller struct {
	cfg     Config
	hasRoom func(bytes int64, urgent bool) bool

	mu     sync.Mutex
	lanes  [laneCount]lane
	memory memory
	// reserve is for some of the requests that do not fit in memory: see mayUseReserve.
	reserve memory
	// burst is for the small ones among the rest, while the process has spare memory.
	burst memory
	// local is used before memory by requests of that Origin.
	local   memory
	ticking bool
	// decided has the tickets whose owners unlock will tell.
	decided []*Ticket
	// lastTenant sent the latest request of any tenant. Until sharedUntil, several tenants use the server.
	lastTenant  string
	sharedUntil time.Duration
	// overloadedUntil is when Scanner.Overloaded stops reporting true.
	overloadedUntil time.Duration
}

type lane struct {
	window     window
	unanswered unanswered
	queue      queue
	stuckAfter time.Duration
	// running has the tickets that count against the window, oldest first, and cost is their sum.
	running list.List
	cost    int64
	// fewest is the number of requests that may exceed the window: see takesAnyway.
	fewest int
	stats  LaneStats
	// heavy has, for each tenant, the call of the pace oneAtATime that runs or rests.
	heavy map[string]*Ticket
}

// New returns a controller. hasRoom reports whether a write fits beside those that ranges have not answered.
// Those include the writes whose clients have left, and whose tickets have therefore ended. It must not block.
func New(cfg Config, hasRoom func(bytes int64, urgent bool) bool) *Controller {
	cfg.MaxBytes, cfg.MaxWait = cmp.Or(cfg.MaxBytes, 512<<20), cmp.Or(cfg.MaxWait, 3500*time.Millisecond)
	if cfg.HasSpareMemory == nil {
		cfg.HasSpareMemory = func() bool { return false }
	}
	c := &Controller{cfg: cfg, hasRoom: hasRoom}
	c.memory.limit = cfg.MaxBytes
	c.reserve.limit = cfg.MaxBytes / 2
	c.burst.limit = min(burstFactor*cfg.MaxBytes, maxBurstBytes)
	c.local.limit = localFactor * cfg.MaxBytes
	open := func(l Lane, lowest int64, slack, stuck time.Duration) {
		lowest = cmp.Or(cfg.Window, lowest)
		c.lanes[l] = lane{
			window:     window{limit: lowest, lowest: lowest, highest: max(cfg.MaxBytes/8, lowest), slack: slack},
			unanswered: unanswered{horizon: max(cfg.MaxWait/3, 1)},
			stuckAfter: stuck,
			heavy:      map[string]*Ticket{},
		}
	}
	// Small requests are cheap only in batches, so they may queue for longer.
	open(Read, smallWindow, 10*time.Millisecond, stuckAfter)
	if cfg.Window == 0 {
		c.lanes[Read].fewest = 128
	}
	open(Write, smallWindow, 10*time.Millisecond, stuckAfter)
	open(BulkWrite, 512<<10, 2*time.Millisecond, stuckAfter)
	// Scans need only a processor, so their window is fixed.
	open(Scan, int64(max(cfg.Cores*3/4, 1))*sliceBytes, 0, scanStuckAfter)
	open(Fetch, 2*sliceBytes, 10*time.Millisecond, stuckAfter)
	return c
}

// StandFor says that this server is a proxy for a number of members. The lowest limits for small requests then
// grow with those, as their sum would if the clients used the members themselves.
func (c *Controller) StandFor(members int) {
	if c.cfg.Window != 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, l := range []Lane{Read, Write} {
		w := &c.lanes[l].window
		w.lowest = min(smallWindow*int64(max(members, membersPerWindow))/membersPerWindow, w.highest)
		w.limit = max(w.limit, w.lowest)
	}
}

// Submit asks for admission. The caller starts the work when the ticket is admitted, and calls Done
// in any case. The error is ErrOverloaded.
func (c *Controller) Submit(r Request) (*Ticket, error) { return c.submit(r, nil) }

// submit ends the previous ticket, if there is one, in the same step. So its place goes to the new
// request if that is next in line.
func (c *Controller) submit(r Request, previous *Ticket) (*Ticket, error) {
	t, l := &Ticket{Request: r, of: c}, &c.lanes[r.lane]
	var err error
	if r.written > 0 && !c.hasRoom(r.written, r.Spared) {
		err = ErrWritesHeld
	}
	c.mu.Lock()
	defer c.unlock()
	now := c.cfg.Now()
	if previous != nil {
		c.end(previous, now)
	}
	t.pace = c.paceOf(&r, now)
	if err == nil {
		t.memory, err = c.budgetFor(&r)
	}
	if err != nil {
		l.stats.Rejected++
		if errors.Is(err, ErrMemoryFull) {
			c.overloadedUntil = now + overloadPeriod
		}
		c.cfg.Background.ClientWaited()
		c.dispatch(l, now)
		return nil, err
	}
	t.memory.add(&r, r.bytes)
	if c.next(l) == nil && c.mayGo(l, t.sender()) && c.fits(l, t) {
		c.start(l, t, now)
		t.immediate = true
		return t, nil
	}
	t.since = now
	l.queue.push(t)
	l.stats.Delayed++
	if t.mayExpire() {
		c.expireLater(l, t)
	}
	c.dispatch(l, now)
	return t, nil
}

// expireLater rejects a request that still waits after MaxWait, which is longer for a list, or after three quarters of
// its caller's patience.
func (c *Controller) expireLater(l *lane, t *Ticket) {
	limit := c.cfg.MaxWait
	if t.isList() {
		limit *= listWaits
	}
	limit = min(limit, cmp.Or(t.Patience-t.Patience/4, limit))
	t.stopExpiry = c.cfg.After(limit, func() {
		c.update(l, func(l *lane, now time.Duration) {
			if t.state != waiting {
				return
			}
			c.end(t, now)
			t.err = ErrOverloaded
			l.stats.Rejected++
			if limit >= c.cfg.MaxWait/2 { // A client's short deadline is no sign of overload.
				c.overloadedUntil = now + overloadPeriod
			}
			c.decide(t)
		})
	})
}

// next returns the waiting request whose turn it is, or nil.
func (c *Controller) next(l *lane) *Ticket {
	return l.queue.first(func(s sender) bool { return c.mayGo(l, s) })
}

// fits reports whether a lane has room for a request. While the link is full, stuck requests count too.
func (c *Controller) fits(l *lane, t *Ticket) bool {
	if l.cost > 0 && l.cost+t.cost > l.window.current() && !l.takesAnyway(t) {
		return false
	}
	isSlice := t.lane == Scan || t.lane == Fetch
	return isSlice || t.Spared || l.unanswered.servesInTime(t) || !c.cfg.Congested()
}

// takesAnyway reports whether a get or a list is among the fewest that a lane has in flight. A list's cost is that of
// its evaluation, but most of its time is a round trip, which the lists in flight share.
func (l *lane) takesAnyway(t *Ticket) bool {
	return l.running.Len() < l.fewest && t.cost <= listCost && l.cost+t.cost <= l.window.highest
}

// start admits a request.
func (c *Controller) start(l *lane, t *Ticket, now time.Duration) {
	t.light = l.cost == 0 || l.cost+t.cost <= l.window.lowest
	t.state, t.since, t.inOrder = running, now, l.running.PushBack(t)
	l.cost += t.cost
	l.unanswered.add(t, 1)
	l.stats.Admitted++
	if t.pace == oneAtATime {
		l.heavy[t.Client.Principal] = t
		c.endRestAfter(stuckAfter, t)
	}
}

// dispatch admits what fits the window, and keeps the ticks going for what does not.
func (c *Controller) dispatch(l *lane, now time.Duration) {
	for t := c.next(l); t != nil; t = c.next(l) {
		if !c.fits(l, t) {
			l.window.limited = true
			c.cfg.Background.ClientWaited()
			break
		}
		l.queue.take(t)
		l.stats.Waited += now - t.since
		c.start(l, t, now)
		c.decide(t)
	}
	if l.queue.length > 0 && !c.ticking {
		c.ticking = true
		c.cfg.After(tick, c.tick)
	}
}

// decide notes that a ticket has stopped waiting.
func (c *Controller) decide(t *Ticket) {
	if t.decided != nil {
		c.decided = append(c.decided, t)
	}
}

// unlock releases the lock, and then tells the owners of the tickets that were decided under it.
func (c *Controller) unlock() {
	decided := c.decided
	c.decided = nil
	c.mu.Unlock()
	for _, t := range decided {
		t.decided(t.err)
	}
}

// update changes a lane under the lock, and then admits what fits.
func (c *Controller) update(l *lane, change func(l *lane, now time.Duration)) {
	c.mu.Lock()
	defer c.unlock()
	now := c.cfg.Now()
	change(l, now)
	c.dispatch(l, now)
}

// end removes a ticket from wherever it is.
func (c *Controller) end(t *Ticket, now time.Duration) {
	l := &c.lanes[t.lane]
	switch t.state {
	case ended:
		return
	case waiting:
		l.queue.remove(t)
	default:
		l.stepAside(t)
		if l.heavy[t.Client.Principal] == t {
			c.endRestAfter(min(restFactor*(now-t.since), stuckAfter), t)
		}
	}
	t.state = ended
	t.memory.add(&t.Request, -t.bytes)
}

// stepAside makes an admitted ticket count for nothing but its memory.
func (l *lane) stepAside(t *Ticket) {
	if t.state == running {
		l.leaveWindow(t)
	}
	if t.state == stuck {
		l.unanswered.add(t, -1)
		t.state = aside
	}
}

// leaveWindow makes a running ticket a stuck one.
func (l *lane) leaveWindow(t *Ticket) {
	l.running.Remove(t.inOrder)
	l.cost, t.inOrder = l.cost-t.cost, nil
	t.state = stuck
}

// tick takes stuck requests out of their windows while any request waits.
func (c *Controller) tick() {
	c.mu.Lock()
	defer c.unlock()
	now := c.cfg.Now()
	c.ticking = false
	for i := range c.lanes {
		l := &c.lanes[i]
		for e := l.running.Front(); e != nil; e = l.running.Front() {
			t := e.Value.(*Ticket)
			if now-t.since < l.stuckAfter+2*l.window.baselines[t.class].latency {
				break
			}
			l.leaveWindow(t)
		}
		c.dispatch(l, now)
	}
}

// Yield returns how long a move, a backup or a compaction must pause after it has worked for a time.
func (c *Controller) Yield(worked time.Duration) time.Duration {
	return c.cfg.Background.ChargeDeferrable(worked)
}

// LaneStats are the figures of one lane.
type LaneStats struct {
	// Window and InFlight are costs, and Waiting is a number of requests.
	Window, InFlight int64
	Waiting          int
	// These count since the start. Delayed requests were queued, for a total of Waited.
	Admitted, Delayed, Rejected uint64
	Waited                      time.Duration
}

// Stats returns the figures of all lanes, and the bytes that requests hold.
func (c *Controller) Stats() (lanes [laneCount]LaneStats, heldBytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range c.lanes {
		l := &c.lanes[i]
		lanes[i] = l.stats
		lanes[i].Window, lanes[i].InFlight, lanes[i].Waiting = l.window.limit, l.cost, l.queue.length
	}
	return lanes, c.memory.principals.Total() + c.reserve.principals.Total() + c.burst.principals.Total() + c.local.principals.Total()
}
