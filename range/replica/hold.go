package replica

import (
	"fmt"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/mvcc"
)

// The leader's hold is where a write waits under overload. It waits before its evaluation, because reads
// wait for a write that has its revision, and nothing could reject that.

var (
	errLinkFull = fmt.Errorf("%w: the leader's network link is full", ErrTooManyRequests)
	errHeld     = fmt.Errorf("%w: the range's replicas do not keep up", ErrTooManyRequests)
)

// reserveDivisor gives the part of a limit that is added for those who must not be crowded out.
const reserveDivisor = 8

// hold has the state of the reasons to wait.
type hold struct {
	throttle throttle
	// lanes have the writes, and the latches with deposits, that wait for the link. Some may wait no longer.
	lanes [Lanes]fifo[*request]
}

// queueTakes reports whether the queue has room for a request. Urgent writes and the system's latches have
// reserves. So have small writes, because large ones of other nodes can fill it.
func (l *leader) queueTakes(q *request) bool {
	maxCount, maxBytes, live := l.limits.MaxQueued, l.limits.MaxQueuedBytes, &l.requests.live
	switch {
	case q.latch != nil && q.latch.Owner.GetSystem():
		return live.count < maxCount+maxCount/reserveDivisor+systemReserve
	case q.latch != nil:
		return live.count < maxCount
	case q.urgent():
		return live.count < maxCount+maxCount/reserveDivisor
	case q.bytes <= maxBytes/1024:
		maxBytes += maxBytes / reserveDivisor
	}
	return live.count == 0 || live.count < maxCount && live.bytes+q.bytes <= maxBytes
}

func (q *request) urgent() bool { return q.write.Req.Class().Priority == mvcc.Urgent }

// holdsAll reports whether nothing may be evaluated, because too much is not applied yet or an engine is behind.
func (l *leader) holdsAll() bool {
	return l.inflightBytes() >= l.limits.MaxInflightBytes || !l.hold.throttle.admits()
}

// linkBytes returns the size of a write, or of a latch's deposit.
func (q *request) linkBytes() int {
	if q.latch != nil {
		return len(q.deposit.Effects)
	}
	return q.bytes
}

func (q *request) awaitsLink() bool { return q.held && q.stage != stageGone }

// askLink makes a write or a deposit wait for releaseHeld, unless the link can carry it now.
func (l *leader) askLink(q *request) {
	lane := &l.hold.lanes[LaneOf(q.linkBytes())]
	if lane.len() > 0 || !l.env.LinkAllows(l.proposals.desc, q.linkBytes(), false) {
		q.held = true
		lane.push(q)
	}
}

// releaseHeld lets the writes and deposits go on that the link can carry now, the oldest first.
func (l *leader) releaseHeld() {
	for i := range l.hold.lanes {
		for lane := &l.hold.lanes[i]; lane.len() > 0; lane.pop() {
			q := *lane.front()
			if !q.awaitsLink() {
				continue
			}
			if l.serving && !l.env.LinkAllows(l.proposals.desc, q.linkBytes(), true) {
				break
			}
			if q.latch != nil {
				l.handleDeposit(q.withdrawDeposit(), true)
			} else {
				q.held = false
				l.requests.order(q)
			}
		}
	}
}

// withdrawDeposit takes back the deposit of a latch that has waited for the link.
func (q *request) withdrawDeposit() (r *deposit.Request) {
	r, q.deposit, q.held = q.deposit, nil, false
	return r
}

// rejectLate rejects what is held and would otherwise time out unanswered. While the link is full, a write
// leaves most of its time for its copies and its answer. A coordinator waits three election timeouts for a deposit.
func (l *leader) rejectLate() {
	limit, why := l.limits.HoldTicks, errHeld
	switch {
	case l.hold.lanes[SmallLane].len()+l.hold.lanes[LargeLane].len() > 0:
		limit, why = min(limit/2, 2*l.limits.AbdicateTicks), errLinkFull
	case !l.holdsAll(), l.env.Worker.SlackTicks() > 0: // A large write extends all timeouts.
		return
	}
	for q := range l.requests.live.all {
		// A write of any age may wait briefly, so that a short queue rejects nothing.
		late := int(l.tick-q.heldSince) > max(limit-q.earlierTicks, limit/reserveDivisor)
		switch {
		case late && q.latch != nil && q.awaitsLink():
			q.withdrawDeposit().Refuse(deposit.ErrLinkFull)
		case late && q.write != nil && q.stage == stageWaiting && !q.urgent():
			l.requests.refuse(q, why)
		}
	}
}
