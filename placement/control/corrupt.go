package control

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// corruptReported takes the corrupt replicas in a node's report. before are the ranges in which the
// node's replica counted as corrupt so far, and the result is those in which it does now.
//
// A restarted node may not have found the corruption again, so a replica stays corrupt when a report
// omits it. The exception is a range with too few other live voters for a repair: only its nodes can
// revive it, and they report again what is still corrupt.
func (d *Directory) corruptReported(nodeID uint64, before []uint64, reported []*placementpb.ReplicaRef) (now []uint64) {
	named := map[uint64]bool{}
	for _, ref := range reported {
		x := d.table.get(ref.RangeId)
		if x == nil || x.Desc.Replica(ref.ReplicaId).GetNodeId() != nodeID {
			continue
		}
		named[ref.RangeId], now = true, append(now, ref.RangeId)
		if !slices.Contains(x.corrupt, ref.ReplicaId) {
			corrupt := append(slices.Clip(x.corrupt), ref.ReplicaId)
			d.table.edit(x).corrupt = corrupt
			d.reconciler.stale = d.reconciler.stale || !x.mayHaveQuorum(d.view.layout) // nobody waits for it now
			d.reconciler.enqueue(x)
		}
	}
	for _, id := range before {
		x := d.table.get(id)
		if x == nil || named[id] {
			continue
		}
		switch at := slices.Index(x.corrupt, x.Desc.ReplicaOn(nodeID).GetReplicaId()); {
		case at < 0:
		case x.mayHaveQuorum(d.view.layout):
			now = append(now, id)
		default:
			corrupt := slices.Delete(slices.Clone(x.corrupt), at, at+1)
			d.table.edit(x).corrupt = corrupt
			d.reconciler.stale = true
			d.reconciler.enqueue(x)
		}
	}
	return now
}
