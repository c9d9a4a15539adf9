package recovery

import (
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func TestMarksFollowRangeChangesWithoutWrites(t *testing.T) {
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	type descriptors = []*rangepb.RangeDescriptor
	var m Marks
	for i, step := range []struct {
		cut  *placementpb.Cut
		want []mark
	}{
		{&placementpb.Cut{First: true, Descriptors: descriptors{{RangeId: 1, Epoch: 1}}}, []mark{{rangeID: 1, epoch: 1}}},
		{&placementpb.Cut{Descriptors: descriptors{{RangeId: 1, Epoch: 2}, {RangeId: 2, Epoch: 1}}}, []mark{{rangeID: 1, epoch: 2}, {rangeID: 2, epoch: 1}}},
		{&placementpb.Cut{Removed: []uint64{2}}, []mark{{rangeID: 1, epoch: 2}}},
		{&placementpb.Cut{Marks: []*placementpb.Mark{{RangeId: 1, Revision: 5}}}, []mark{{rangeID: 1, epoch: 2, last: 5}}},
	} {
		step.cut.Revision = 9
		m.Cut(step.cut)
		if _, err := m.Store(db); err != nil {
			t.Fatal(err)
		}
		if _, got, err := readMarks(db); err != nil || !slices.Equal(got, step.want) {
			t.Errorf("cut %d: stored %v, %v, want %v", i, got, err, step.want)
		}
	}
	m.Cut(&placementpb.Cut{Revision: 9})
	if ranges, err := m.Store(db); ranges != 0 || err != nil {
		t.Errorf("an idle cut wrote %d ranges, %v", ranges, err)
	}
}
