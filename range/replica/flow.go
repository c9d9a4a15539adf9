package replica

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// The code in flow*.go tells the leaders of a node which writes its full link can carry now. It holds no write
// itself: that is the leader's job. range/replica/DESIGN.md has the rules.

// interval is the time between two looks at the waiting writes.
const interval = 20 * time.Millisecond

// Lane is a kind of writes with a pace of its own, so that small ones do not wait behind values.
type Lane uint8

// The lanes, and their number.
const (
	SmallLane Lane = iota
	LargeLane
	Lanes
)

// LaneOf returns the lane of a write.
func LaneOf(bytes int) Lane {
	if bytes <= 1<<10 {
		return SmallLane
	}
	return LargeLane
}

// FlowConfig is what a FlowController works with. Its functions must not block.
type FlowConfig struct {
	NodeID uint64
	// LinkFull reports whether the node's link has had a queue lately.
	LinkFull func() bool
	// Delay returns for how long the oldest Raft message to a node has waited.
	Delay func(node uint64) time.Duration
	// MaxDelay is the delay from which a minority of the voters is waited for only half of the time.
	MaxDelay time.Duration
	// Wake makes the leader of a range ask again.
	Wake func(rangeID uint64)
}

// FlowController is the flow control of one node. The zero value allows everything until it is started.
// It is safe for concurrent use.
type FlowController struct {
	wake background.Signal
	// running is nil unless the task runs.
	running atomic.Pointer[FlowConfig]

	mu        sync.Mutex
	now       func() time.Time
	paces     [Lanes]pace
	followers followers
	// refused has the ranges to wake, and looks counts the intervals.
	refused []uint64
	looks   int
}

// Start runs the controller until the group stops.
func (c *FlowController) Start(g *background.Group, cfg FlowConfig) {
	c.now, c.followers = g.Now, followers{cfg: cfg, byNode: map[uint64]*follower{}}
	g.Go(func(t *background.Task) {
		c.running.Store(&cfg)
		for t.Wait(&c.wake, background.Forever) && t.Sleep(interval) {
			c.look(&cfg)
		}
		c.running.Store(nil)
		c.look(&cfg)
	})
}

// Allows reports whether a write may enter the log of a range now, and if so counts it. Otherwise the range
// is woken soon. waited says that the write has been refused before.
func (c *FlowController) Allows(desc *rangepb.RangeDescriptor, bytes int, waited bool) bool {
	if cfg := c.running.Load(); cfg == nil || !cfg.LinkFull() || len(desc.Replicas) == 1 {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	if !c.followers.behind(desc.Replicas, now) && c.paces[LaneOf(bytes)].take(now, bytes, waited) {
		return true
	}
	if at, found := slices.BinarySearch(c.refused, desc.RangeId); !found {
		c.refused = slices.Insert(c.refused, at, desc.RangeId)
	}
	c.wake.Notify()
	return false
}

// look begins an interval, and wakes the ranges whose writes wait. They take turns at being the first.
func (c *FlowController) look(cfg *FlowConfig) {
	c.mu.Lock()
	now, refused := c.now(), c.refused
	c.refused = nil
	c.looks++
	for i := range c.paces {
		c.paces[i].refill(now)
	}
	if !cfg.LinkFull() {
		c.followers.excuseSlow(now)
	}
	c.mu.Unlock()
	for i := range refused {
		cfg.Wake(refused[(c.looks+i)%len(refused)])
	}
}
