package control

import (
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// After a thaw the planner leaves the pair alone, because an attempt excludes splits and moves.
// The pause doubles with each thaw.
const (
	firstMergePause = planner.Second
	maxMergePause   = 32 * planner.Second
)

// Directory takes the changes of the sequencer's proposed directory, and the nodes' reports on it.
type Directory struct{ *Controller }

// Get returns a range as it was last reported, or the zero value.
func (d *Directory) Get(id uint64) Range {
	if x := d.table.get(id); x != nil {
		return x.Range
	}
	return Range{}
}

// Put adds a range, or takes any change to it but a split or a merge.
func (d *Directory) Put(r Range) {
	switch x := d.table.get(r.Desc.RangeId); {
	case x == nil:
		d.table.insert(rangeState{Range: r})
	case x.Range != r:
		ended := x.Intent != nil && r.Intent == nil
		row := d.table.edit(x)
		if row.Range = r; ended {
			row.forgetObsolete()
			row.figures.forgetFormer(r.Desc, d.view.now)
			d.reconciler.stale = true
		}
	}
}

// forgetObsolete drops what a new set of replicas has made obsolete.
func (x *rangeState) forgetObsolete() {
	incoming, _ := x.Desc.Move()
	if x.order != nil && incoming.GetNodeId() == x.order.To {
		x.order = nil
	}
	x.abort = x.abort && incoming != nil
	x.corrupt = slices.DeleteFunc(slices.Clone(x.corrupt), func(id uint64) bool { return x.Desc.Replica(id) == nil })
}

// Split divides what is known of a range between it and its new right side. An automatic split is taken for the last one that was ordered.
func (d *Directory) Split(left, right Range) {
	x, now := d.table.edit(d.table.get(left.Desc.RangeId)), d.view.now
	var ordered planner.Split
	if right.Desc.AutomaticStart {
		ordered = x.splitOrders.last
	}
	share, byLoad := cmp.Or(ordered.Share, 0.5), ordered.ByLoad || x.figures.splitByLoad
	y := rangeState{
		Range: right, caughtUp: x.caughtUp, figures: x.figures.part(1-share, now), order: x.order, abort: x.abort, pinnedUntil: x.pinnedUntil,
		loadAtMove: x.loadAtMove, bytesAtSpread: x.bytesAtSpread, cause: x.cause, divided: ordered.Divides,
	}
	x.goal, y.goal = x.goal.Divide(ordered)
	formerBytes := max(x.figures.lag.formerBytes, x.figures.bytes)
	x.Range, x.figures, x.splitOrders = left, x.figures.part(share, now), splitOrders{}
	x.figures.lag.formerBytes = formerBytes
	x.figures.splitByLoad, y.figures.splitByLoad = byLoad, byLoad
	d.reconciler.splitOff(d.table.insert(y))
	d.reconciler.enqueue(d.table.get(left.Desc.RangeId)) // It may lie within one rule now.
}

// SplitRequested reports whether an operator has asked for the split that a range's replica is looking for.
func (d *Directory) SplitRequested(id uint64) bool {
	o := d.table.get(id).splitOrders
	return o.requested && d.view.now < o.again+loadMemory
}

// Merged joins what is known of a range and of its former right neighbour.
func (d *Directory) Merged(merged Range, rightID uint64) {
	x, y := d.table.edit(d.table.get(merged.Desc.RangeId)), d.table.get(rightID)
	x.Range, x.figures, x.splitOrders = merged, x.figures.joined(y.figures, d.view.now), splitOrders{}
	x.mergeWith, x.mergeBackoff = y.mergeWith, y.mergeBackoff
	x.goal, x.bytesAtSpread = nil, x.bytesAtSpread+y.bytesAtSpread
	d.reconciler.forget(y)
	d.table.remove(y)
}

// Recovered replaces lost ranges with their successor, which still needs all replicas but one (R21).
func (d *Directory) Recovered(successor Range, lostIDs []uint64) {
	for _, id := range lostIDs {
		x := d.table.get(id)
		d.reconciler.forget(x)
		d.table.remove(x)
	}
	d.reconciler.enqueue(d.table.insert(rangeState{Range: successor}))
	d.reconciler.stale, d.reconciler.changed = true, true
}

// Thawed says that an attempt to merge a range with its right neighbour was given up.
func (d *Directory) Thawed(id uint64) {
	b := &d.table.edit(d.table.get(id)).mergeBackoff
	b.pause = expbackoff.NextPause(b.pause, firstMergePause, maxMergePause)
	b.until = d.view.now + b.pause
}

// Ready says that a range has opened, or that its intent is committed.
func (d *Directory) Ready(id uint64) {
	x := d.table.get(id)
	if leader := d.host.Leader(id); leader != 0 && leader != x.figures.leader {
		d.table.measure(x).leader = leader
	}
	d.reconciler.advance(x)
}

// MergeRequested reports whether an operator wants two ranges merged.
func (d *Directory) MergeRequested(leftID, rightID uint64) bool {
	return d.table.get(leftID).mergeWith == rightID
}

// Busy reports whether a range is being reconfigured, and so must stay active.
func (d *Directory) Busy(id uint64) bool { return d.table.get(id).busy() }

// Sound reports whether a range is not being reconfigured, and has no corrupt replica.
func (d *Directory) Sound(id uint64) bool {
	x := d.table.get(id)
	return !x.busy() && len(x.corrupt) == 0
}

// ReplicasReported takes the progress of a range's replicas, as its leader sees it.
func (d *Directory) ReplicasReported(id uint64, progress []*rangepb.ReplicaProgress) {
	x := d.table.get(id)
	x.silence, x.unresponsive = 0, false
	var caughtUp []uint64
	for _, replica := range x.Desc.Replicas {
		if replica.Learner && slices.ContainsFunc(progress, func(p *rangepb.ReplicaProgress) bool {
			return p.ReplicaId == replica.ReplicaId && p.Heard && p.CaughtUp
		}) {
			caughtUp = append(caughtUp, replica.NodeId)
		}
	}
	d.judgeLearners(x, progress, caughtUp)
	d.judgeVoters(x, progress)
	if !slices.Equal(caughtUp, x.caughtUp) {
		d.table.edit(x).caughtUp = caughtUp
	}
	d.reconciler.plan(x)
}

// StoreReported takes a member's report.
func (d *Directory) StoreReported(nodeID uint64, report *placementpb.StoreReport) {
	if d.view.records().Committed.Get(nodeID) == nil {
		return
	}
	for _, st := range report.Ranges {
		x := d.table.get(st.RangeId)
		if x == nil || x.Desc.Epoch != st.Epoch || x.Desc.ReplicaOn(nodeID) == nil {
			continue
		}
		if !x.figures.has(nodeID, st) {
			d.table.measure(x).take(x.Desc.ReplicaOn(nodeID), st, d.view.now)
			d.watchLag(x, nodeID)
		}
		if st.Overloaded {
			d.table.measure(x).overloadedOn = nodeID
		} else if x.figures.overloadedOn == nodeID {
			d.table.measure(x).overloadedOn = 0
		}
	}
	st := d.view.stores[nodeID]
	st.corrupt = d.corruptReported(nodeID, st.corrupt, report.Corrupt)
	st.report = &placementpb.StoreReport{
		DiskUsed: report.DiskUsed, DiskFree: report.DiskFree, DiskFreeKnown: report.DiskFreeKnown, DiskReserve: report.DiskReserve,
		Quota: report.Quota, Utilization: report.Utilization,
	}
	if peak := load.PeakOf(report.Utilization); peak.Percent >= load.Saturated {
		st.saturated, st.saturatedUntil = peak.Resource, d.view.now+saturationMemory
	}
	if report.Utilization.GetCpu() >= load.Saturated {
		d.view.shortOfCPUUntil = d.view.now + saturationMemory
	}
	if load.LeaderPeakOf(report.Utilization).Percent >= load.Busy {
		d.view.readsCountUntil = d.view.now + busyMemory
	}
	st.fitness.stall.note(report.DiskStalled, d.view.now)
	d.view.stores[nodeID] = st
	d.snapshotsReported(report.SendingSnapshots)
	for _, to := range report.DeliveredSnapshots {
		d.snapshotDelivered(replicaRef{to.RangeId, to.ReplicaId})
	}
	for _, stuck := range report.StuckSnapshots {
		d.snapshotStuck(nodeID, stuck)
	}
}
