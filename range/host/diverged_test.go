package host

import (
	"errors"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/range/snapshot"
)

func (r *receiver) wantDamaged(want ...uint64) {
	r.t.Helper()
	if got, _ := r.Damaged.List(); !slices.Equal(got, want) {
		r.t.Errorf("ranges %v are stopped, want %v", got, want)
	}
}

func TestMarkNeedsTheEpochOfItsComparison(t *testing.T) {
	r := newReceiver(t, descriptor(1, "", ""))
	r.postSplit()
	r.run()
	if err := r.MarkCorrupt(1, 2, 1); !errors.Is(err, ErrOtherEpoch) {
		t.Errorf("a mark from before the split: %v", err)
	}
	r.crash().wantDamaged()
	must(t, r.MarkCorrupt(1, 2, 2))
	r.run()
	r.wantDamaged(1)
	r.crash().wantDamaged(1)
}

func TestSplitPassesTheMarkOn(t *testing.T) {
	r := newReceiver(t, descriptor(1, "", ""))
	r.votes(1, 2, 1, 2) // loads it
	must(t, r.commitMarks([]uint64{1}, 2, commitSynced))
	r.postSplit()
	if r.run(); !r.Damaged.Has(2) {
		t.Error("the right half serves")
	}
	r.crash().wantDamaged(1, 2)
}

func TestSplitThatMissedTheMarkIsStoppedToo(t *testing.T) {
	d := descriptor(1, "", "")
	r := newReceiver(t, d)
	r.postSplit()
	r.run()
	r.stopSuccessors(d)
	r.behind()
	r.wantDamaged(2)
	r.crash().wantDamaged(2)
}

func TestMergeDoesNotAbsorbAMarkedReplica(t *testing.T) {
	r, left, right := mergeReceiver(t)
	must(t, r.commitMarks([]uint64{2}, 2, commitSynced))
	r.postMerge(left, right, 5)
	if r.run(); !r.Damaged.Has(1) || !r.crash().Damaged.Has(2) {
		t.Errorf("the mark is lost; the left replica has %v", r.Readers.Descriptor(1))
	}
}

func TestOldSnapshotOverACorruptRangeSparesAHealthyReplica(t *testing.T) {
	r := newReceiver(t, atEpoch(descriptor(1, "", "m"), 2), atEpoch(descriptor(2, "m", ""), 2))
	must(t, r.MarkCorrupt(2, 2, 2))
	if err := r.takeAll(stream(t, descriptor(1, "", ""), "n")); !errors.As(err, new(*snapshot.HeldError)) {
		t.Fatalf("a snapshot from before the split: %v", err)
	}
	r.wantDamaged(2)
	// A range that the corrupt replica would have begun is lost.
	if r.takeAll(stream(t, atEpoch(descriptor(3, "t", ""), 3), "u")) == nil {
		t.Fatal("a snapshot takes the keys of the corrupt replica")
	}
	r.wantDamaged(2, 3)
}

// The node's CORRUPT alarm ends only when it hears of a repair.
func TestCorruptReplicaThatAMergeReplacesCountsAsErased(t *testing.T) {
	r := newReceiver(t, atEpoch(descriptor(1, "", "m"), 2), atEpoch(descriptor(2, "m", ""), 2))
	var repaired []uint64
	connect(r).Eraser.cfg.Erased = func(id uint64, wasCorrupt bool) {
		if wasCorrupt {
			repaired = append(repaired, id)
		}
	}
	must(t, r.MarkCorrupt(2, 2, 2))
	r.run()
	r.wantDamaged(2)
	r.merges.Merged(1, 2)
	if r.wantDamaged(); len(repaired) != 1 || repaired[0] != 2 {
		t.Errorf("the node heard of the repair of %v", repaired)
	}
}
