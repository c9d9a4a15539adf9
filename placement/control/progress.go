package control

import (
	"fmt"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file says how far copies have come, and why they are made.

// sending is how much of a range has been sent to a replica.
type sending struct {
	replicaID uint64
	bytes     int64
}

// snapshotsReported takes the progress of the snapshots that a node sends. It stays on record once a snapshot has ended.
func (d *Directory) snapshotsReported(all []*placementpb.SnapshotProgress) {
	for _, p := range all {
		if x := d.table.get(p.RangeId); x != nil && x.Desc.Replica(p.ReplicaId).GetLearner() {
			d.table.measure(x).sending = sending{p.ReplicaId, int64(min(p.SentBytes, maxRangeBytes))}
		}
	}
}

// lackingBytes returns how much of a range a replica has still to receive.
func (x *rangeState) lackingBytes(r *rangepb.Replica) int64 {
	_, old := x.Desc.Move()
	switch f := &x.figures; {
	case !r.Learner || r == old || x.hasCaughtUp(r.NodeId):
		return 0
	case f.sending.replicaID == r.ReplicaId:
		return max(f.bytes-f.sending.bytes, 0)
	default:
		return f.bytes
	}
}

// sentBytes returns how much of a range its new replica has received, if it has one that does not vote yet.
func (v *view) sentBytes(x *rangeState) int64 {
	_, old := x.Desc.Move()
	for _, r := range x.Desc.Replicas {
		if r.Learner && r != old && v.member(r.NodeId).Role.Votes() {
			return x.figures.bytes - x.lackingBytes(r)
		}
	}
	return 0
}

// bytesToGoal returns what must still be copied for a goal of a range, which may be nil.
func (v *view) bytesToGoal(x *rangeState, goal *planner.Goal) uint64 {
	if goal == nil {
		return v.moveJob(x).GetRemainingBytes()
	}
	return uint64(max(int64(goal.Copies(x.Desc)*float64(x.figures.bytes))-v.sentBytes(x), 0))
}

// moveDetail gives the reason for the move of a range's replica on a node, with its figures.
func (v *view) moveDetail(x *rangeState, from uint64, reason rangepb.MoveReason) string {
	switch name := v.label(from); {
	case reason == rangepb.MoveReason_MOVE_REASON_NODE_DOWN && v.stores[from].down:
		return fmt.Sprintf("node %s has been down for %d s", name, (v.now-v.stores[from].downSince)/planner.Second)
	case reason == rangepb.MoveReason_MOVE_REASON_NODE_DOWN:
		return fmt.Sprintf("node %s has failed for longer than repair-after", name)
	case reason == rangepb.MoveReason_MOVE_REASON_CORRUPT:
		return fmt.Sprintf("its replica on node %s is corrupt", name)
	case reason == rangepb.MoveReason_MOVE_REASON_DRAIN:
		return fmt.Sprintf("node %s is draining", name)
	case reason == rangepb.MoveReason_MOVE_REASON_RULE && !v.layout.RuleFor(x.Desc.Start).Admits(v.member(from).Node):
		return fmt.Sprintf("node %s does not meet rule %s", name, v.layout.RuleFor(x.Desc.Start).Name)
	case x.cause.Reason == reason:
		return x.cause.Detail
	}
	return "an earlier sequencer has begun the move"
}
