package simulation

import (
	"cmp"
	"time"

	"github.com/hawser-kv/hawser/internal/durable"
)

// This file has the faults that slow one part of a member while the others run on. A pause stops all
// parts alike, so it builds no long batches and lets no part overtake another.

// The longest stall of a worker, starvation of tasks, and time for which a follower is held back.
const (
	maxWorkerStall = 1500 * time.Millisecond
	maxStarvation  = 2 * time.Second
	maxHoldBack    = 2 * time.Second
)

// At the lowest weight, a sluggish task is up to sluggishLag late, and one of earlyTimeoutOdds timers is early.
const sluggishLag, earlyTimeoutOdds = 200 * time.Millisecond, 8

// stalledWorker is one of the store's workers that does no round until some time.
type stalledWorker struct {
	shard int
	until time.Duration
}

func (s stalledWorker) stalls(shard int, now time.Duration) bool {
	return shard == s.shard && now < s.until
}

// stallWorker lets the work of one worker pile up.
func (n *simNode) stallWorker() error {
	n.w.stats.Pauses++
	n.stalledWorker = stalledWorker{n.worker(), n.w.time.now + n.w.faultTime(maxWorkerStall)}
	return nil
}

// starveTasks gives half of the background tasks no core for a while, on one member or on all. Clients go on
// meanwhile, so the fault is seldom a short one.
func (n *simNode) starveTasks() error {
	w := n.w
	w.stats.Pauses++
	victims := []*simNode{n}
	if w.rng.IntN(2) == 0 {
		victims = w.nodes
	}
	until, half := w.time.now+w.upTo(maxStarvation), w.rng.Uint64()
	for _, victim := range victims {
		victim.starvedUntil = until
		victim.starvedHalf = half
	}
	return nil
}

// starved reports whether tasks are starved. The world then takes none of their steps either.
func (n *simNode) starved() bool { return n.w.time.now < n.starvedUntil }

// lag is taskRuntime.lag. A sluggish task is late at every step, so its unfinished work meets all else that happens.
func (n *simNode) lag(c *coroutine) time.Duration {
	if w := n.w; (w.playing && w.opt.Faults || w.hushed) && n.sluggish>>(c.number%64)&1 == 1 {
		return w.upTo(time.Duration(cmp.Or(w.opt.FaultWeights[sluggishTasks], 4)) * sluggishLag)
	}
	return n.w.slowWork.lag(n, c)
}

// leftToTasks reports whether the world takes no steps of the materialiser and the compactor.
func (n *simNode) leftToTasks() bool {
	return n.starved() || n.sluggish != 0 && n.w.playing || n.w.slowWork.slows(n) || n.w.slowWork.holds(n)
}

// timeout returns when a timer of a server's router fires. To the router, an early one looks as if all else were slow.
func (w *world) timeout(d time.Duration) time.Duration {
	if w.impatient {
		return 0
	}
	weight := w.opt.FaultWeights[earlyTimeouts]
	if weight == 0 || d == 0 || !w.playing || !w.opt.Faults || w.rng.IntN(earlyTimeoutOdds) >= weight {
		return d
	}
	w.stats.Pauses++
	return w.upTo(d) >> w.rng.IntN(12)
}

// starvedFor is taskRuntime.starvedFor.
func (n *simNode) starvedFor(c *coroutine) time.Duration {
	if c.work == writingOut && n.w.slowWork.holds(n) {
		return tickInterval
	}
	if !n.starved() || n.starvedHalf>>(c.number%64)&1 == 0 {
		return 0
	}
	return n.starvedUntil - n.w.time.now
}

// heldMessages are Raft messages that wait until a node gets them all at once.
type heldMessages struct {
	// rangeID is the range whose messages are held, or 0 for all ranges.
	rangeID  uint64
	messages []groupMessage
}

// takes reports whether a message is held. h may be nil.
func (h *heldMessages) takes(m groupMessage) bool {
	if h == nil || m.group == durable.MetaGroupID || h.rangeID != 0 && h.rangeID != m.group {
		return false
	}
	h.messages = append(h.messages, m)
	return true
}

// holdBack keeps the entries of one range or of all from a member, which then applies them as one batch.
func (n *simNode) holdBack() error {
	w := n.w
	if other := n.otherNode(); other != nil && other.up() && len(n.core.Ranges.Leads()) > 0 { // Its leaders would stall.
		n = other
	}
	ranges := n.core.Ranges.Loaded()
	if n.heldBack != nil || len(ranges) == 0 {
		return nil
	}
	w.stats.Partitions++
	held := &heldMessages{}
	if w.rng.IntN(2) == 0 {
		held.rangeID = ranges[w.rng.IntN(len(ranges))]
	}
	n.heldBack = held
	n.after(w.faultTime(maxHoldBack), func() {
		if n.heldBack != held {
			return
		}
		n.heldBack = nil
		for _, m := range held.messages {
			n.deliver(m)
		}
	})
	return nil
}

// endSlowness ends these faults. Held messages are lost.
func (n *simNode) endSlowness() {
	n.stalledWorker = stalledWorker{}
	n.starvedUntil = 0
	n.heldBack = nil
}
