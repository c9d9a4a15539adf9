package sequencer

import (
	"container/list"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// changes are the ledgers in the order of their last change, newest first, so
// that a cut costs what changed since the node's last one, however many nodes
// subscribe, and noting a change O(1).
//
// Changes are numbered from 1. Each ledger that was noted is in the list once,
// and the numbers fall along it.
type changes struct {
	newest uint64 // number
	// order has the *ledger values.
	order list.List
	// sent: no node's newest cut lacks a change up to this one, unless it is deferred.
	sent uint64
	// told: every node has been sent the urgent changes up to this one. Unlike sent, it never falls.
	told uint64
	// urgent is the number of the newest change to anything but R and m.
	urgent uint64
	// now: the next Ready brings every node's cut up to date.
	now bool
	// appending is the range, led on this node, whose grant has set now, or nil. appendCuts counts those since the last tick.
	appending  *ledger
	appendCuts int
	// last: it does so although a planned transfer has begun.
	last bool
	// quietTicks counts the ticks since the change with the number ticked.
	quietTicks int
	ticked     uint64
	// These are the committed changes that some node has not heard of. removals are the ranges that have left the directory.
	removals unsent[uint64]
	auth     unsent[*placementpb.AuthChange]
	floors   unsent[*placementpb.Floor]
	proxies  unsent[*placementpb.ProxyChange]
	round    recentChanges
}

// change is the last change of a ledger.
type change struct {
	// place is nil until its first change.
	place     *list.Element
	number    uint64 // of m or descriptor
	described uint64 // of the descriptor
	// bits caches holders for the descriptor bitsOf.
	bits   uint64
	bitsOf *rangepb.RangeDescriptor
}

// touch notes that m of the range changed.
func (c *changes) touch(x *ledger) {
	c.newest++
	x.change.number = c.newest
	if x.change.place == nil {
		x.change.place = c.order.PushFront(x)
	}
	c.order.MoveToFront(x.change.place)
}

// describe notes that the committed descriptor of the range changed.
func (c *changes) describe(x *ledger) {
	c.touch(x)
	x.change.described, c.urgent = c.newest, c.newest
}

// remove notes that the range has left the committed directory.
func (c *changes) remove(x *ledger) {
	c.touch(x)
	c.order.Remove(x.change.place)
	c.urgent = c.newest
	c.removals.add(c.newest, x.id)
}

// oweLastCuts has the next Ready bring every node a whole cut with the final R, if the sequencer was serving.
// The successor raises the m of active ranges to that R, so no later cut could show a recovery that they were idle up to it.
func (c *changes) oweLastCuts(serving bool, nodes []*node) {
	c.last = serving
	if !serving {
		return
	}
	c.now = true
	for _, n := range nodes {
		if n.began && n.scope.whole < c.newest {
			c.oweWhole(n)
		}
	}
}

// maxAppendCuts bounds the cuts of a tick that leave with their grants. A busier sequencer gathers grants into fewer cuts.
const maxAppendCuts = 64

// cutWithAppend has the next Ready send the cuts for an unconfirmed grant to this node, so that they can travel with its appends.
func (c *changes) cutWithAppend(x *ledger) {
	if c.appendCuts < maxAppendCuts {
		c.appendCuts++
		c.appending, c.now = x, true
	}
}

func (c *changes) tick() {
	c.appendCuts = 0
	if c.quietTicks++; c.ticked != c.newest {
		c.quietTicks, c.ticked = 0, c.newest
	}
}

// forgetSent drops the changes that every node has been sent.
func (c *changes) forgetSent() {
	c.told = max(c.told, c.sent)
	c.removals.forget(c.sent)
	c.auth.forget(c.sent)
	c.floors.forget(c.sent)
	c.proxies.forget(c.sent)
}

// publish notes a committed change to anything but the ranges, under the number newest. The next Ready sends
// it to all nodes, ahead of the answers in speech.replyInOrder (R9, etcd/S8).
func (c *changes) publish() {
	c.newest++
	c.urgent, c.now = c.newest, true
}

// resume has the next Ready check whether a node's deferred cut is due.
func (c *changes) resume(n *node) {
	if n.began {
		c.sent = min(c.sent, n.cut)
	}
}

// oweWhole has a node's next cut be whole.
func (c *changes) oweWhole(n *node) { n.scope.wholeDue, c.sent = true, 0 }

// oweRevision has a node get the newest R with the next Cut, whichever ranges have changed.
func (c *changes) oweRevision(n *node) {
	if n.scope.partial && n.cut < c.newest {
		n.scope.owed = true
		c.resume(n)
	}
}

// unsent are the committed changes of a subject that cuts carry one by one, while some node's newest cut may lack them.
type unsent[T any] []numbered[T]

// numbered is a change with its number among all changes.
type numbered[T any] struct {
	number uint64
	change T
}

func (u *unsent[T]) add(number uint64, changes ...T) {
	for _, c := range changes {
		*u = append(*u, numbered[T]{number, c})
	}
}

// after returns the changes with a higher number.
func (u unsent[T]) after(number uint64) (changes []T) {
	for _, c := range u {
		if c.number > number {
			changes = append(changes, c.change)
		}
	}
	return changes
}

// forget drops the changes that no node's newest cut lacks.
func (u *unsent[T]) forget(sent uint64) {
	*u = slices.DeleteFunc(*u, func(c numbered[T]) bool { return c.number <= sent })
}
