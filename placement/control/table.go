package control

import (
	"slices"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Range is what the sequencer tells the controller about a range, in the proposed state. The
// messages are immutable.
type Range struct {
	Desc *rangepb.RangeDescriptor
	// Intent is the open one, or nil.
	Intent *placementpb.ReplicaIntent
	// Merging: the range takes part in a merge that is neither reported nor thawed.
	Merging bool
	// StartPinned overrides Desc.AutomaticStart.
	StartPinned bool
}

// rangeState is a row of the table. Snapshots share it, so it is written only through
// rangeTable.edit and rangeTable.measure, and what it points to is never written.
type rangeState struct {
	Range
	// edits counts the changes to anything but figures.
	edits uint64
	// snapshots is the table's count when this copy was made.
	snapshots uint64

	figures rangeFigures
	// active: the range is in reconciler.active.
	active bool
	// caughtUp are the nodes whose learners had caught up at the last report.
	caughtUp []uint64
	// goal, loadAtMove, bytesAtSpread and divided are as in planner.Range. cause is that of the last order.
	goal          *planner.Goal
	loadAtMove    float64
	bytesAtSpread int64
	divided       bool
	cause         planner.Cause
	// corrupt are the ids of listed replicas that their nodes have reported corrupt.
	corrupt []uint64
	// order is a move that the descriptor does not show yet, and abort gives up the one that
	// it shows. mergeWith is the right neighbour that an operator wants merged into the range.
	order     *planner.Order
	abort     bool
	mergeWith uint64
	// cancelled: an operator cancelled the last move or merge.
	cancelled    bool
	pinnedUntil  planner.Millis
	splitOrders  splitOrders
	mergeBackoff mergeBackoff
}

// splitOrders records the orders to split a range at its current epoch.
type splitOrders struct {
	count int
	again planner.Millis
	// last is the newest one. requested: an operator has asked for it.
	last      planner.Split
	requested bool
}

// mergeBackoff delays the next attempt to merge a range with its right neighbour.
type mergeBackoff struct{ pause, until planner.Millis }

func (x *rangeState) id() uint64 { return x.Desc.RangeId }

// indivisible reports whether splits by load have failed, or several orders have led to nothing.
func (x *rangeState) indivisible() bool {
	return x.figures.indivisible.reason != placementpb.Indivisible_INDIVISIBLE_UNSPECIFIED || x.splitOrders.last.ByLoad && x.splitOrders.count > maxLoadSplitOrders
}

// uncuttable reports whether several orders to split the range by size have lately led to nothing. That lasts for the whole
// of a move, which would otherwise be given up.
func (x *rangeState) uncuttable(now planner.Millis) bool {
	o := &x.splitOrders
	incoming, _ := x.Desc.Move()
	return !o.last.ByLoad && o.count > patientCutOrders && (now < o.again+uncuttableFor || incoming != nil)
}

func (x *rangeState) hasCaughtUp(nodeID uint64) bool { return slices.Contains(x.caughtUp, nodeID) }

// plannable describes a range to the planner as it may be worked on now.
func (v *view) plannable(x *rangeState) planner.Group { return x.toCopy(!v.paused(), v.now) }

// toCopy is group with what decides how the range is copied.
func (x *rangeState) toCopy(repair bool, now planner.Millis) planner.Group {
	g := x.group(repair)
	g.Goal, g.Uncut = x.goal, g.Bytes > planner.PieceBytes && !x.uncuttable(now)
	return g
}

// busy reports that the range is being reconfigured.
func (x *rangeState) busy() bool { return x.active || x.Intent != nil }

// group describes the range to the planner. Corrupt replicas are replaced only for a repair.
func (x *rangeState) group(repair bool) planner.Group {
	g := planner.Group{Desc: x.Desc, CaughtUp: x.caughtUp, Bytes: x.figures.bytes, Order: x.order, Abort: x.abort}
	if repair {
		g.Corrupt = x.corrupt
	} else {
		g.Broken = x.corrupt
	}
	return g
}

// mayHaveQuorum reports whether a majority of the range's voters may be alive and not corrupt.
func (x *rangeState) mayHaveQuorum(layout planner.Layout) bool {
	return layout.MayHaveQuorum(&planner.Group{Desc: x.Desc, Corrupt: x.corrupt})
}

// rangeEntry is a range's place in the table, with what no snapshot needs.
type rangeEntry struct {
	*rangeState
	slot int
	// queued: the range is in reconciler.queue. ticks is how long it has been active, and silence
	// how long its leader has not reported since.
	queued         bool
	ticks, silence int
	// unresponsive: that silence was too long, so the range queues behind the others.
	unresponsive bool
	// learners belongs to judgeLearners, which sets handOver for the next poll.
	learners []learnerWatch
	handOver bool
}

// rangeTable holds all ranges. Its rows are copied on write, so a snapshot costs one pointer per
// range, and later one copy of each row that changes.
type rangeTable struct {
	byID map[uint64]*rangeEntry
	// rows are in no particular order.
	rows      []*rangeState
	snapshots uint64
}

// get returns a range, or nil.
func (t *rangeTable) get(id uint64) *rangeEntry { return t.byID[id] }

func (t *rangeTable) insert(row rangeState) *rangeEntry {
	row.snapshots = t.snapshots
	x := &rangeEntry{rangeState: &row, slot: len(t.rows)}
	t.byID[x.id()], t.rows = x, append(t.rows, x.rangeState)
	return x
}

func (t *rangeTable) remove(x *rangeEntry) {
	last := len(t.rows) - 1
	moved := t.get(t.rows[last].id())
	moved.slot, t.rows[x.slot] = x.slot, moved.rangeState
	t.rows = slices.Delete(t.rows, last, last+1)
	delete(t.byID, x.id())
}

// measure returns a range's figures for writing.
func (t *rangeTable) measure(x *rangeEntry) *rangeFigures {
	if x.snapshots != t.snapshots {
		row := *x.rangeState
		row.snapshots = t.snapshots
		x.rangeState, t.rows[x.slot] = &row, &row
	}
	return &x.figures
}

// edit returns a range's row for writing. What was planned for the range is stale from then on.
func (t *rangeTable) edit(x *rangeEntry) *rangeState {
	t.measure(x)
	x.edits++
	return x.rangeState
}

// edited reports whether the range of a snapshot's row has been edited or removed since.
func (t *rangeTable) edited(row *rangeState) bool {
	x := t.get(row.id())
	return x == nil || x.edits != row.edits
}

// snapshot returns rows that will not change.
func (t *rangeTable) snapshot() []*rangeState {
	t.snapshots++
	return slices.Clone(t.rows)
}
