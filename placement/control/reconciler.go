package control

import (
	"slices"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// maxActive bounds the ranges that are reconfigured at once. Each is awake, is polled on
	// every tick, and may be sending a snapshot.
	maxActive = 32
	// turnTicks is how long a range keeps its place while others wait, and silentTicks how long if
	// no leader answers its polls. A range whose nodes are known to be down gets no place.
	turnTicks   = 100
	silentTicks = 20
)

// reconciler changes replicas until they match the roles of the members and the ordered moves.
// A scan (scan.go) finds the ranges that need work. Each step of a range is then chosen under the
// lock, from the current state.
type reconciler struct {
	*Controller

	// changed asks the driver to call Reconcile.
	changed bool
	// scan is the last one, from the time scanned. stale asks for a new one.
	scan
	scanned planner.Millis
	stale   bool
	// scanning: a scan is running. missed are the changes of usage that its snapshot lacks.
	scanning bool
	missed   []func()
	// queue waits for a place among active, the ranges that are being reconfigured.
	queue, active []*rangeEntry
}

// restart forgets what rested on the former members.
func (r *reconciler) restart() {
	for _, x := range r.queue {
		x.queued = false
	}
	r.unsettled, r.leaving, r.stale, r.queue = nil, nil, true, nil
}

// counted reports whether the ranges were scanned since the members last changed. Until then the
// layout knows nobody's free space, so no step is chosen.
func (r *reconciler) counted() bool { return r.unsettled != nil }

// account changes the members' usage, now and on top of the running scan's result.
func (r *reconciler) account(change func()) {
	change()
	if r.scanning {
		r.missed = append(r.missed, change)
	}
}

// rangesSettled reports whether all ranges are known to match a member's role.
func (r *reconciler) rangesSettled(m *placementpb.Node) bool {
	i := r.view.index(m.NodeId)
	return i >= 0 && r.view.members[i].Role == m.Role && r.counted() && r.unsettled[i] == 0
}

// settled reports whether all Raft groups are known to match a member's role.
func (r *reconciler) settled(m *placementpb.Node) bool {
	v := r.view
	settled := r.rangesSettled(m) && !v.metaBusy
	v.metaLayout(v.members).Unsettled(v.plannedMeta(), func(i int) { settled = settled && v.members[i].NodeID != m.NodeId })
	return settled
}

// splitOff notes a new range. It has the replicas of its left half, so the counts change only if
// some range needed work.
func (r *reconciler) splitOff(x *rangeEntry) {
	r.stale = r.stale || r.scanning || slices.ContainsFunc(r.unsettled, func(n int) bool { return n > 0 })
	r.enqueue(x)
}

// forget drops a range that is leaving the directory.
func (r *reconciler) forget(x *rangeEntry) {
	if x.queued {
		r.queue = slices.DeleteFunc(r.queue, func(y *rangeEntry) bool { return y == x })
	}
	if x.active {
		r.stopRange(x)
	}
}

func (r *reconciler) orderMove(x *rangeEntry, o planner.Order) {
	row := r.table.edit(x)
	row.order, row.cause, row.abort, row.cancelled = &o, o.Cause, false, false
	g, load := x.group(false), x.figures.at(r.view.now).load
	r.account(func() { r.view.layout.Order(&g, load) })
	r.enqueue(x)
}

// abandonMove gives up the move of a range, whether it is ordered, intended or in progress.
func (r *reconciler) abandonMove(x *rangeEntry) {
	row := r.table.edit(x)
	incoming, _ := x.Desc.Move()
	row.order, row.abort = nil, incoming != nil || x.Intent.GetChange().GetReplaces() != 0
	r.enqueue(x)
}

// enqueue queues a range if it needs work.
func (r *reconciler) enqueue(x *rangeEntry) {
	if x.active || x.queued {
		return
	}
	switch need := r.view.needOf(x.rangeState); {
	case need == needsNothing:
	case need == needsWork || !r.counted():
		r.push(x)
	default:
		r.table.edit(x).order, r.stranded = nil, true
		r.stale = r.stale || r.scanning // its result would not know
	}
}

func (r *reconciler) push(x *rangeEntry) {
	x.queued, r.queue, r.changed = true, append(r.queue, x), true
}

// startRanges gives free places to queued ranges.
func (r *reconciler) startRanges() {
	for r.counted() && len(r.queue) > 0 && len(r.active) < maxActive {
		x := r.queue[0]
		r.queue = r.queue[1:]
		r.table.edit(x).active, x.queued, x.ticks, x.silence = true, false, 0, 0
		r.active = append(r.active, x)
		r.advance(x)
	}
}

// stopRange takes a range's place away. If it still needs work, the next scan finds it.
func (r *reconciler) stopRange(x *rangeEntry) {
	r.table.edit(x).active = false
	r.active = slices.DeleteFunc(r.active, func(y *rangeEntry) bool { return y == x })
	r.stale, r.changed = true, true
}

func (r *reconciler) tick() {
	r.changed = true
	for _, x := range slices.Clone(r.active) {
		x.ticks, x.silence = x.ticks+1, x.silence+1
		x.unresponsive = x.unresponsive || x.silence >= silentTicks
		if (x.ticks >= turnTicks || x.silence >= silentTicks) && len(r.queue) > 0 {
			r.stopRange(x)
		} else {
			r.advance(x)
		}
	}
}

// advance takes the next step for a range that has a place, and polls its leader.
func (r *reconciler) advance(x *rangeEntry) {
	if r.plan(x) && r.host.PollReplicas(x.id(), x.handOver) {
		x.handOver = false
	}
}

// plan begins the range's next intent if one is due, and reports whether the range needs
// its leader.
func (r *reconciler) plan(x *rangeEntry) bool {
	switch {
	case !x.active || !r.cluster.Serving():
		return false
	case !r.view.hasQuorum(x.Desc):
		r.stopRange(x)
		return false
	case x.Intent != nil:
		return true
	case x.Merging || !r.counted():
		return false
	}
	g := r.view.plannable(x.rangeState)
	change, wait := r.view.layout.Next(g)
	if change == nil && !wait {
		r.table.edit(x).order = nil
		r.stopRange(x)
		return false
	}
	r.host.Activate(x.id())
	if change != nil && r.host.BeginIntent(x.id(), change) {
		r.account(func() { r.view.layout.Begin(&g, change) })
		if old := x.Desc.Replica(change.Replaces); old != nil && change.Kind == rangepb.ReplicaChange_KIND_ADD_LEARNER {
			cause := planner.Cause{Reason: change.Reason, Detail: r.view.moveDetail(x.rangeState, old.NodeId, change.Reason)}
			r.view.announce(placementpb.PlacementJob_KIND_MOVE, x.id(), planner.Order{From: old.NodeId, To: change.NodeId, Cause: cause})
		}
	}
	return true
}
