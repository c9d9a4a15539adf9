package planner

import (
	"testing"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Node 4 shares a zone with node 1, so it is only worth having in place of a lost node 3.
func TestARepairIntoAnotherZoneEndsWhenTheLostMemberReturns(t *testing.T) {
	for _, c := range []struct {
		name         string
		reason       rangepb.MoveReason
		heard, drain bool
		want         rangepb.ReplicaChange_Kind
	}{
		{"it is back", rangepb.MoveReason_MOVE_REASON_NODE_DOWN, true, false, rangepb.ReplicaChange_KIND_REMOVE_LEARNER},
		{"a new sequencer has not heard it", rangepb.MoveReason_MOVE_REASON_NODE_DOWN, false, false, rangepb.ReplicaChange_KIND_PROMOTE},
		{"it drains", rangepb.MoveReason_MOVE_REASON_DRAIN, true, true, rangepb.ReplicaChange_KIND_PROMOTE},
		{"an operator has asked", rangepb.MoveReason_MOVE_REASON_REQUESTED, true, false, rangepb.ReplicaChange_KIND_PROMOTE},
	} {
		m := newStore(t, 4, mib).zoned("abca")
		m.place(0, 1, 2, 3)
		m.Members[2].Heard, m.Members[2].Down, m.Members[2].Draining = c.heard, !c.heard, c.drain
		d := m.Ranges[0].Desc
		d.Replicas = append(d.Replicas, &rangepb.Replica{NodeId: 4, ReplicaId: d.UnusedReplicaID(), Learner: true, Replaces: d.ReplicaOn(3).ReplicaId, Reason: c.reason})
		if change, _ := m.Layout().Next(Group{Desc: d, CaughtUp: []uint64{4}}); change.GetKind() != c.want {
			t.Errorf("%s: the step is %v, want %s", c.name, change, c.want)
		}
	}
}
