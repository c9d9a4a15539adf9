package remote

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Why a node is not asked.
var (
	errSilent  = fmt.Errorf("%w: the node does not answer", ErrNotSent)
	errRemoved = fmt.Errorf("%w: the node is no longer a member", ErrNotSent)
	errClosed  = fmt.Errorf("%w: the proxy is closed", ErrNotSent)
)

// errPingOverdue ends a write in flight. Unlike errSilent, it does not prove that nothing was sent.
var errPingOverdue = errors.New("no answer to a ping")

// contacts are the other nodes. A contact begins when the node is first asked for something, and
// ends when the node leaves the member list.
type contacts struct {
	r *Ranges

	mu      sync.RWMutex
	byNode  map[uint64]*contact
	members []uint64
	closed  bool
	// all are the contacts in the order in which they began. It only grows.
	all  []*contact
	roll rollCall
	// fromSequencer is Config.Received of the roll call's sequencer at the last tick. Only tick uses it.
	fromSequencer uint64
}

// get returns the contact of a node.
func (cs *contacts) get(node uint64) *contact {
	cs.mu.RLock()
	c := cs.byNode[node]
	cs.mu.RUnlock()
	if c != nil {
		return c
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.byNode[node] == nil {
		if cs.closed {
			return &contact{r: cs.r, node: node, down: errClosed}
		}
		cs.byNode[node] = newContact(cs.r, node)
		if cs.all = append(cs.all, cs.byNode[node]); len(cs.all) == 1 {
			cs.tickLater()
		}
	}
	return cs.byNode[node]
}

// windowMicros returns that of a node's contact, and begins none.
func (cs *contacts) windowMicros(node uint64) uint32 {
	cs.mu.RLock()
	defer cs.mu.RUnlock()
	if c := cs.byNode[node]; c != nil {
		return c.windowMicros.Load()
	}
	return 0
}

func (cs *contacts) tickLater() {
	if cfg := &cs.r.cfg; cfg.SilentAfter > 0 {
		cfg.After(cfg.Grid.Align(cfg.SilentAfter/silentTicks), cs.tick)
	}
}

// tick serves all contacts with one timer.
func (cs *contacts) tick() {
	cs.mu.Lock()
	all, roll, closed := cs.all, cs.roll, cs.closed
	small := cs.smallLocked()
	cs.roll.age++
	cs.mu.Unlock()
	if closed {
		return
	}
	if small && roll.taken && !cs.hears(roll.sequencer) {
		roll = rollCall{}
	}
	for _, c := range all {
		c.tick(roll.vouchesFor(c.node))
	}
	cs.tickLater()
}

// setMembers ends the contacts of the nodes that have left the member list. They stay as
// tombstones, because a descriptor may name such a node for a while, and its id never returns.
func (cs *contacts) setMembers(nodes []*placementpb.Node, newSession bool) {
	ids := make([]uint64, len(nodes))
	for i, n := range nodes {
		ids[i] = n.NodeId
	}
	cs.mu.Lock()
	before := cs.members
	cs.members = ids
	if newSession && cs.smallLocked() {
		cs.roll = rollCall{} // It may have missed news, and is owed a heartbeat.
	}
	cs.mu.Unlock()
	for _, id := range before {
		if !slices.Contains(ids, id) {
			cs.get(id).end(errRemoved)
		}
	}
}

// isStranger reports whether a node has no contact and is missing from a known member list.
func (cs *contacts) isStranger(node uint64) bool {
	cs.mu.RLock()
	defer cs.mu.RUnlock()
	return cs.byNode[node] == nil && len(cs.members) > 0 && !slices.Contains(cs.members, node)
}

func (cs *contacts) close() {
	cs.mu.Lock()
	cs.closed = true
	ids := slices.Sorted(maps.Keys(cs.byNode))
	cs.mu.Unlock()
	for _, id := range ids {
		cs.get(id).end(errClosed)
	}
}

// contact is the endpoint of another node, and tracks whether the node answers. A node that is
// paused or cut off closes no connection, and gRPC notices that only after many seconds. So the
// node is pinged, unless it has just answered a call, or no call waits and its Raft messages or the roll call show that it is alive.
// When it has given no sign for SilentAfter and a ping has no answer, the calls in flight fail, and new
// ones fail without being sent, until a ping is answered.
type contact struct {
	r           *Ranges
	node        uint64
	leaderCalls leaderCalls
	// calls counts those in flight. A feed is none: one that lags moves to another replica.
	calls atomic.Int64
	// answered is set when a write or a latch gets its answer, until the next tick.
	answered atomic.Bool
	// windowMicros is that of the node's last answer to a write, until a tick passes without calls.
	windowMicros atomic.Uint32

	mu   sync.Mutex
	link Peer
	// down is why the node is not asked, or nil.
	down error
	// pinged is the link with a ping in flight, or nil, and waited the ticks since it left.
	pinged Peer
	waited int
	// refused: the last ping ended with an error. mu guards it.
	refused bool
	// received is Config.Received at the last tick. heard says that it had grown, and alive that the node needed no ping.
	received     uint64
	heard, alive bool
	// excused says that an answer had arrived before the last tick.
	excused bool
	// lapsed: the node had been without a sign for a tick when the ping left, and still is.
	lapsed bool
}

// silentTicks is how many ticks make SilentAfter. Ticks are counted, not time: a process that was
// paused itself blames nobody.
const silentTicks = 5

func newContact(r *Ranges, node uint64) *contact {
	return &contact{r: r, node: node, link: r.cfg.Dial(node), leaderCalls: leaderCalls{r: r, node: node}}
}

// Silent reports whether a node has left a ping unanswered for Config.SilentAfter, or is no longer
// a member. It does not block. A member that was not tracked so far is from now on. A standalone
// proxy never is: nobody can dial it, and its contact would outlive it.
func (r *Ranges) Silent(nodeID uint64) bool {
	if r.contacts.isStranger(nodeID) {
		return false
	}
	_, err := r.contacts.get(nodeID).peer()
	return errors.Is(err, errSilent) || errors.Is(err, errRemoved)
}

// Unreachable is Silent, and also holds for a node whose last ping failed at once, as after a kill.
func (r *Ranges) Unreachable(nodeID uint64) bool {
	if r.contacts.isStranger(nodeID) {
		return false
	}
	c := r.contacts.get(nodeID)
	c.mu.Lock()
	refused := c.refused
	c.mu.Unlock()
	return refused || r.Silent(nodeID)
}

// Tracks reports whether Unreachable knows of a node without further pings: it has a contact, or the
// sequencer's heartbeats speak for it.
func (r *Ranges) Tracks(nodeID uint64) bool {
	r.contacts.mu.RLock()
	defer r.contacts.mu.RUnlock()
	return r.contacts.byNode[nodeID] != nil || r.contacts.roll.taken
}

// peer returns the way to the node, or an error that wraps ErrNotSent.
func (c *contact) peer() (Peer, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.link, c.down
}

// explain adds the node to the error of a write, and its silence, which would show only as a cancellation.
func (c *contact) explain(err error) error {
	if err == nil {
		return nil
	}
	if _, down := c.peer(); errors.Is(down, errSilent) {
		err = fmt.Errorf("%w: %w", errPingOverdue, err)
	}
	return fmt.Errorf("node %x: %w", c.node, err)
}

// end fails the node's calls for good.
func (c *contact) end(why error) {
	c.mu.Lock()
	link := c.link
	c.link, c.down = nil, why
	c.mu.Unlock()
	if link != nil {
		link.Close()
	}
}

// overdue reports whether the ping in flight has waited too long. The caller holds mu.
func (c *contact) overdue() bool {
	cfg := &c.r.cfg
	late := time.Duration(c.waited-silentTicks) * (cfg.SilentAfter / silentTicks)
	if c.lapsed {
		late += cfg.SilentAfter / silentTicks
	}
	return late >= 0 && late >= cfg.Slack()
}

// tick sends a ping, or counts how long the last one has waited. The end of a node's Raft messages
// earns one ping despite the roll call, which would report a failure later.
func (c *contact) tick(vouchedFor bool) {
	var silent Peer
	received := c.r.cfg.Received(c.node)
	c.mu.Lock()
	if c.link == nil {
		c.mu.Unlock()
		return
	}
	heard, answered := received != c.received, c.answered.Swap(false)
	alive := heard || answered || vouchedFor && !c.heard
	if !answered && c.calls.Load() == 0 {
		c.windowMicros.Store(0)
	}
	c.lapsed = c.lapsed && !heard && !answered
	if c.pinged != nil {
		if c.waited++; c.down == nil && c.overdue() {
			silent = c.link
			c.link, c.down, c.pinged = c.r.cfg.Dial(c.node), errSilent, nil
		}
	}
	inDoubt := !alive || c.down != nil || c.refused || c.calls.Load() > 0 && !answered
	link, due := c.link, c.pinged == nil && inDoubt
	if due {
		c.pinged, c.waited = link, 0
		c.lapsed = c.alive && !alive || c.excused && !heard && !answered
	}
	c.received, c.heard, c.alive, c.excused = received, heard, alive, answered
	c.mu.Unlock()
	if silent != nil {
		silent.Close()
	}
	if due {
		link.Call(rangepb.Ranges_Ping_FullMethodName, &rangepb.PingRequest{}, &rangepb.PingResponse{}, func(err error) { c.pong(link, err) })
	}
}

// pong takes the end of a ping.
func (c *contact) pong(link Peer, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.link != link {
		return
	}
	c.pinged = nil
	if c.refused = err != nil; !c.refused {
		c.down = nil
	}
}
