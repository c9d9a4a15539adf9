// Package flow holds writes back while a node's link cannot carry their copies. They then wait before they
// have a revision, where they delay no reader and can be rejected. range/transport/DESIGN.md has the rules.
package flow

import (
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// interval is the time between two looks at the waiting writes.
	interval = 20 * time.Millisecond
	// Writes up to smallBytes have their own lane, so they do not wait behind values.
	smallBytes = 1 << 10
	// overheadBytes is about what a write costs beside its own bytes.
	overheadBytes = 256
	// A write of any age may wait for MaxWait divided by minWaitDivisor, so that a short queue rejects nothing.
	minWaitDivisor = 8
)

// Config is what a Controller works with. Its functions must not block.
type Config struct {
	// Congested reports whether the node's link has had a queue lately.
	Congested func() bool
	// Delay returns for how long the oldest Raft message to a node has waited.
	Delay func(node uint64) time.Duration
	// Followers returns the other replicas of a range that this node leads, and its epoch.
	// It returns none for any other range.
	Followers func(rangeID uint64) (replicas []*rangepb.Replica, epoch uint64)
	// MaxDelay is the delay from which a minority of the voters is waited for only half of the time.
	MaxDelay time.Duration
	// A write is rejected at the age of MaxWait, or if MaxBytes wait in its lane.
	MaxWait  time.Duration
	MaxBytes int
}

// Write is something that adds to the log of a range.
type Write struct {
	RangeID uint64
	// Epoch is the range's as the sender knows it, or 0.
	Epoch uint64
	Bytes int
	// Age is how long it has waited elsewhere.
	Age time.Duration
	// One of these is called once. They must not block.
	Proceed, Reject func()
}

func (w *Write) cost() int { return w.Bytes + overheadBytes }

// Controller is the flow control of one node. It is safe for concurrent use.
type Controller struct {
	cfg  Config
	wake background.Signal

	mu sync.Mutex
	// group is nil unless the task runs. Writes then pass.
	group        *background.Group
	small, large lane
	followers    followers
}

// New returns a Controller that holds nothing until it is started.
func New(cfg Config) *Controller {
	return &Controller{cfg: cfg, small: newLane(), large: newLane(), followers: newFollowers(cfg)}
}

// Start runs the controller until the group stops. The remaining writes then proceed.
func (c *Controller) Start(g *background.Group) {
	g.Go(func(t *background.Task) {
		c.setGroup(g)
		for !t.Stopped() {
			if c.release(g.Now()) {
				t.Sleep(interval)
			} else {
				t.Wait(&c.wake, background.Forever)
			}
		}
		c.setGroup(nil)
		c.release(g.Now())
	})
}

func (c *Controller) setGroup(g *background.Group) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.group = g
}

// Admit lets a write proceed, now or later, or rejects it. A caller may skip it while the link is not congested.
func (c *Controller) Admit(w Write) {
	if decision := c.admit(w); decision != nil {
		decision()
	}
}

// admit returns what to call for a write, or nil if it waits.
func (c *Controller) admit(w Write) (decision func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.group == nil {
		return w.Proceed
	}
	now, l := c.group.Now(), &c.large
	if w.Bytes <= smallBytes {
		l = &c.small
	}
	switch r := c.followers.ofRange(w.RangeID, now); {
	case r.sendsBack(&w):
		return w.Proceed
	case !r.behind && !l.paced && !l.held[w.RangeID]:
		l.pace.charge(now, w.cost())
		return w.Proceed
	case l.bytes >= c.cfg.MaxBytes:
		return w.Reject
	}
	l.insert(waiter{w, now.Add(max(c.cfg.MaxWait-w.Age, c.cfg.MaxWait/minWaitDivisor))})
	l.bytes += w.cost()
	l.held[w.RangeID] = true
	c.wake.Notify()
	return nil
}

// release decides about the waiting writes, and reports whether any are left.
func (c *Controller) release(now time.Time) (left bool) {
	c.mu.Lock()
	decisions := slices.Concat(c.releaseLane(&c.small, now), c.releaseLane(&c.large, now))
	left = len(c.small.waiting)+len(c.large.waiting) > 0
	c.mu.Unlock()
	for _, decide := range decisions {
		decide()
	}
	return left
}

// releaseLane removes the writes that wait no longer, the oldest first, and returns what to call for them.
func (c *Controller) releaseLane(l *lane, now time.Time) (decisions []func()) {
	open := c.group == nil || !c.cfg.Congested()
	l.pace.refill(now)
	l.paced = false
	clear(l.held)
	ranges := map[uint64]rangeState{}
	l.waiting = slices.DeleteFunc(l.waiting, func(w waiter) bool {
		r, known := ranges[w.RangeID]
		if !known {
			r = c.followers.ofRange(w.RangeID, now)
			ranges[w.RangeID] = r
		}
		decision := w.Proceed
		switch {
		case open, r.sendsBack(&w.Write):
		case !r.behind && l.pace.take(now, w.cost()):
		case !now.Before(w.until):
			decision = w.Reject
		default:
			l.paced = l.paced || !r.behind
			l.held[w.RangeID] = true
			return false
		}
		decisions = append(decisions, decision)
		l.bytes -= w.cost()
		return true
	})
	if open && len(decisions) > 0 {
		c.followers.excuseSlow(now)
	}
	return decisions
}

// lane is a queue of writes with their total cost.
type lane struct {
	waiting []waiter
	bytes   int
	pace    pace
	// held has the ranges of the waiting writes. paced is set if some of them wait only for the pace.
	held  map[uint64]bool
	paced bool
}

func newLane() lane { return lane{held: map[uint64]bool{}} }

// insert keeps the waiting writes in the order of their deadlines, so that one that was sent back keeps its place.
func (l *lane) insert(w waiter) {
	at := sort.Search(len(l.waiting), func(i int) bool { return l.waiting[i].until.After(w.until) })
	l.waiting = slices.Insert(l.waiting, at, w)
}

type waiter struct {
	Write
	until time.Time
}
