package simulation

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/history"
)

const (
	// promisedWithin is "a few election timeouts".
	promisedWithin = 4 * electionTimeout
	livenessPace   = 50 * time.Millisecond
	// maxNeededSnapshots is how often a quorum may wait for the same replica's snapshot. The promise is
	// once. The range may split meanwhile, and its first leader may have been elected just before a failover.
	maxNeededSnapshots = 3
)

// liveness checks the promise of docs/reference/availability.md for every request, watch and lease of an outage.
// The time of each runs only while all its ranges are available.
type liveness struct {
	o *outage
	// excused has the last time at which a span had no quorum, or waited for a snapshot.
	excused map[[2]string]time.Duration
	// needed has the snapshots that a quorum has waited for, by range and node.
	needed  map[[2]uint64][]*transfer
	watches map[*simWatch]*watchGoal
	// since is when the checks began, and next when they run again.
	since, next time.Duration
	// slowLeader: the slow node has led a group. Transactions that conflict then each wait for the slow
	// commits of all before them, so requests have no deadline.
	slowLeader bool
}

// watchGoal is a revision that a watcher must reach on its connection.
type watchGoal struct {
	revision, next int64
	node           *simNode
	since          time.Duration
}

func newLiveness(o *outage) *liveness {
	return &liveness{
		o: o, excused: map[[2]string]time.Duration{}, needed: map[[2]uint64][]*transfer{}, watches: map[*simWatch]*watchGoal{},
		since: max(o.w.time.now, o.began+outageNoticed),
	}
}

// check notes what is excused now, and fails the world if anything else is overdue.
func (l *liveness) check() {
	w := l.o.w
	if w.time.now < l.next {
		return
	}
	l.next = w.time.now + livenessPace
	if n := l.o.slow; n != nil && (n.down || n.core.Meta.Leader() == n.id() || len(n.core.Ranges.Leads()) > 0) {
		l.slowLeader = true
	}
	if l.metaAwaitsSnapshot() || l.metaElects() {
		l.excused[[2]string{}] = w.time.now
	}
	directory := l.o.directory()
	for _, d := range directory {
		if holder := l.holder(d, directory); !l.available(d) || holder != d && !l.available(holder) {
			l.excused[[2]string{string(d.Start), string(d.End)}] = w.time.now
		}
	}
	for _, c := range w.clients {
		w.failedIf(l.checkRequest(c))
		for _, wt := range c.watches {
			w.failedIf(l.checkWatch(wt))
		}
	}
	w.failedIf(l.checkLeases())
}

// metaElects reports whether the majority has voted in the meta group without a result, within the time of a few split votes.
func (l *liveness) metaElects() bool {
	w := l.o.w
	return w.time.now < l.o.began+outageSettled && slices.ContainsFunc(w.nodes, func(n *simNode) bool {
		return !n.down && !l.o.isLost(n) && n.core.Meta.Term() > w.sightings.leaders[durable.MetaGroupID].term
	})
}

// metaAwaitsSnapshot reports whether the meta group's quorum waits for a snapshot, and all keys with it.
func (l *liveness) metaAwaitsSnapshot() bool {
	return slices.ContainsFunc(l.o.w.nodes, func(from *simNode) bool {
		return !l.o.isLost(from) && slices.ContainsFunc(from.transfers, func(t *transfer) bool {
			return t.out.Group == durable.MetaGroupID && t.alive() && t.chunks > 0 && t.out.IsUrgent()
		})
	})
}

// holder returns d, unless no survivor has applied the split that creates it. Its keys then need the
// quorum of the range that still has them.
func (l *liveness) holder(d *rangepb.RangeDescriptor, directory []*rangepb.RangeDescriptor) *rangepb.RangeDescriptor {
	live := l.o.liveVoters(d)
	holder := d
	for _, n := range live {
		if n.down {
			continue
		}
		if n.core.Ranges.Readers.Known(d.RangeId) != nil {
			return d
		}
		for _, other := range directory {
			if own := n.core.Ranges.Readers.Known(other.RangeId); own != nil && own.Span().Contains(d.Start) {
				holder = other
			}
		}
	}
	return holder
}

// available reports whether a range has a quorum that waits for no snapshot.
func (l *liveness) available(d *rangepb.RangeDescriptor) bool {
	if !l.o.hasQuorum(d) {
		l.o.w.stats.Sightings[lostRange]++
		return false
	}
	var waiting []*simNode
	for _, n := range l.o.liveVoters(d) {
		if l.catchesUp(n, d, !l.o.hasQuorum(d, n)) {
			waiting = append(waiting, n)
		}
	}
	return l.o.hasQuorum(d, waiting...)
}

// catchesUp reports whether a voter gets an urgent snapshot of a range.
func (l *liveness) catchesUp(n *simNode, d *rangepb.RangeDescriptor, needed bool) bool {
	w := l.o.w
	if needed && len(n.leftHalves(d)) > 0 {
		w.stats.Sightings[survivorMissedSplit]++
	}
	for _, from := range w.nodes {
		for _, t := range from.transfers {
			if t.to != n || !t.alive() || t.chunks == 0 || t.out.Group != d.RangeId || !t.out.IsUrgent() {
				continue
			}
			if at := [2]uint64{t.out.Group, n.id()}; needed && !slices.Contains(l.needed[at], t) {
				w.stats.Sightings[quorumNeedsSnapshot]++
				if l.needed[at] = append(l.needed[at], t); countAttempts(l.needed[at]) > maxNeededSnapshots {
					w.failed(fmt.Errorf("a quorum has waited for %d snapshots of range %d to node %d", countAttempts(l.needed[at]), t.out.Group, n.index))
				}
			}
			return true
		}
	}
	return false
}

// countAttempts counts the transfers to one replica, except for those declined within an election timeout of the
// first such. They carry no data, and the receiver first gives a replica that has missed a split time to catch up.
func countAttempts(transfers []*transfer) (attempts int) {
	var first time.Duration
	for _, t := range transfers {
		if first = cmp.Or(first, t.declined); t.declined == 0 || t.declined > first+electionTimeout {
			attempts++
		}
	}
	return attempts
}

// leftHalves returns the other ranges whose replicas on the node still have keys of d.
func (n *simNode) leftHalves(d *rangepb.RangeDescriptor) []uint64 {
	spans := n.core.Ranges.Readers.Spans()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(spans)), func(id uint64) bool {
		return id == d.RangeId || !spans[id].Overlaps(d.Span())
	})
}

// anyLost reports whether one of the ranges has no quorum.
func (o *outage) anyLost(ids []uint64) bool {
	return slices.ContainsFunc(o.directory(), func(d *rangepb.RangeDescriptor) bool {
		return slices.Contains(ids, d.RangeId) && !o.hasQuorum(d)
	})
}

// deadline returns when something that began at a time must be done. The empty span has all keys.
func (l *liveness) deadline(began time.Duration, spans ...rangepb.Span) time.Duration {
	began = max(began, l.since)
	for ends, at := range l.excused { // in any order: it takes the maximum
		excused := rangepb.Span{Start: []byte(ends[0]), End: []byte(ends[1])}
		if slices.ContainsFunc(spans, excused.Overlaps) {
			began = max(began, at)
		}
	}
	return began + promisedWithin
}

// waitsRightly reports whether one of the spans is unavailable now.
func (l *liveness) waitsRightly(spans ...rangepb.Span) bool {
	return l.deadline(0, spans...) > max(l.since, l.o.w.time.now-4*livenessPace)+promisedWithin
}

func keySpan(key []byte) rangepb.Span {
	return rangepb.Span{Start: key, End: append(slices.Clip(key), 0)}
}

// accessesOf returns what a request may read or write.
func accessesOf(op *history.Op) []mvcc.Access {
	return (&mvcc.Request{Put: op.Put, DeleteRange: op.Delete, Txn: op.Txn, Range: op.Range}).Spans()
}

// spansOf returns the keys that a request touches.
func spansOf(op *history.Op) (spans []rangepb.Span) {
	for _, a := range accessesOf(op) {
		spans = append(spans, rangepb.Span{Start: a.Start, End: a.End})
	}
	return spans
}

// covers reports whether the promise applies to a client's request. An earlier one may be a write that
// was sent to a leader which then fell silent.
func (l *liveness) covers(c *simClient) bool {
	return c.op != nil && !l.o.isLost(c.node) && c.began >= l.since && !l.waitsRightly(spansOf(c.op)...)
}

// checkRequest fails if a request that the promise covers is overdue.
func (l *liveness) checkRequest(c *simClient) error {
	w := l.o.w
	if c.op == nil || l.slowLeader || w.time.now < c.began+promisedWithin || !l.covers(c) ||
		w.time.now <= l.deadline(c.began, spansOf(c.op)...) {
		return nil
	}
	return l.overdue(c.node, fmt.Sprint("answer to ", c.op))
}

// checkWatch requests progress as often as Kubernetes does. A watcher that gets events has more time.
func (l *liveness) checkWatch(wt *simWatch) error {
	w, goal := l.o.w, l.watches[wt]
	wt.take()
	if wt.over || wt.conn == nil || l.o.isLost(wt.node) {
		delete(l.watches, wt)
		return nil
	}
	if wt.progress(); goal == nil || goal.node != wt.node || wt.next > goal.revision || wt.promised >= goal.revision {
		l.watches[wt] = &watchGoal{revision: w.lastAnswered, next: wt.next, node: wt.node, since: w.time.now}
		return nil
	}
	if wt.next > goal.next {
		goal.next, goal.since = wt.next, w.time.now
	}
	span := keySpan([]byte(wt.Start))
	if wt.End == "\x00" {
		span.End = nil
	} else if wt.End != "" {
		span.End = []byte(wt.End)
	}
	if w.time.now <= l.deadline(goal.since, span) {
		return nil
	}
	return l.overdue(wt.node, fmt.Sprintf("progress of %s to revision %d", wt.Name, goal.revision))
}

// checkLeases looks for leases that outlive their TTL. A new sequencer gives each its whole TTL again.
// One from before the outage may touch any range, because ranges have split and merged since.
func (l *liveness) checkLeases() error {
	w, s := l.o.w, l.o.w.sequencer()
	if s == nil || l.o.isLost(s) {
		return nil
	}
	alive := s.core.Placement.ListLeases().Leases
	for _, lease := range w.leases.known {
		if lease.revoked || lease.renewals > 0 || !slices.Contains(alive, lease.id) {
			continue
		}
		spans := lease.keys
		if lease.granted < l.since {
			spans = []rangepb.Span{{}}
		}
		if l.slowLeader && len(spans) > 0 { // its end is a transaction (R8)
			continue
		}
		expires := max(lease.renewed, w.sightings.epochBegan) + leaseTTL*time.Second*11/10
		if w.time.now <= l.deadline(expires, spans...) {
			if w.time.now > expires+promisedWithin {
				w.stats.Sightings[expiredInLostRange]++
			}
			continue
		}
		return l.overdue(s, fmt.Sprintf("end of lease %d with the keys %v", lease.id, lease.keys))
	}
	return nil
}

// nudgeTicks is how long a member may wait for a range without waking it, so that the promise can
// hold whenever that range regains its quorum.
const nudgeTicks = 5 * electionTicks / 2

// checkNudges fails if a member of the majority has stopped waking a range that holds its frontier back (R6). o may be nil.
func (o *outage) checkNudges(n *simNode) error {
	steady := func(n *simNode) bool { return !o.isLost(n) && n != o.absent && n != o.returned }
	if o == nil || o.live == nil || !steady(n) || n.core.Router.Directory() == nil {
		return nil
	}
	for _, span := range n.core.Frontier.Stalled(nudgeTicks) {
		d := n.core.Router.Directory().Lookup(span.Start)
		live := o.liveVoters(d)
		reachable := slices.ContainsFunc(live, func(other *simNode) bool { return other != n && steady(other) })
		idle := o.w.time.now - max(n.peers.audit.nudged[d.RangeId], o.live.since)
		if reachable && idle > nudgeTicks*tickInterval {
			return fmt.Errorf("node %d waits for range %d, and has not woken it for %v (R6)", n.index, d.RangeId, idle)
		}
	}
	return nil
}

func (l *liveness) overdue(server *simNode, what string) error {
	w := l.o.w
	return fmt.Errorf("after %v, server %d is late with the %s; ranges: %v; %s", w.time.now-l.o.began, server.index, what, l.o.directory(), w.pending())
}
