package sequencer

import (
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// replaceLast has the last of three voters replace the one before it, in a joint configuration.
func replaceLast(d *rangepb.RangeDescriptor) {
	d.Replicas[2].Replaces, d.Replicas[2].Joint = d.Replicas[1].ReplicaId, true
}

// The right half would begin with a plain configuration.
func TestJointRangeIsNotSplit(t *testing.T) {
	w := newMergeWorld(t)
	replaceLast(w.seq.directory.get(1).desc)
	w.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Split{Split: &placementpb.SplitRequest{Key: []byte("c"), Permit: placementpb.Unchecked}}})
	if r := lastHeard(w, (*placementpb.FromSequencer).GetSplit); r.GetReason() != placementpb.RefusalReason_REFUSAL_REASON_BUSY {
		t.Errorf("a split in a joint configuration: %v", r)
	}
}

// Two of the three nodes elect a sequencer, but the range needs all of them (R13).
func TestJointRangeIsNeverFast(t *testing.T) {
	v := metaVoters{self: 1, quorum: &placementpb.Quorum{Nodes: []uint64{2, 3}, Needed: 1}}
	d := &rangepb.RangeDescriptor{Replicas: []*rangepb.Replica{{NodeId: 1, ReplicaId: 1}, {NodeId: 2, ReplicaId: 2}, {NodeId: 3, ReplicaId: 3}}}
	if !v.holds(d) {
		t.Fatal("a range on the meta voters cannot be fast")
	}
	if replaceLast(d); v.holds(d) {
		t.Error("a range in a joint configuration can be fast")
	}
}
