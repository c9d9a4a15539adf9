package recovery

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// Range 1 was clipped at "m" for range 3, and its unapplied log speaks of keys up to "w" (R11).
func TestClippedReplicaIsTheSourceOfOnlyItsKeys(t *testing.T) {
	desc := func(id, epoch uint64, start, end string) *rangepb.RangeDescriptor {
		return &rangepb.RangeDescriptor{RangeId: id, Epoch: epoch, Start: []byte(start), End: []byte(end)}
	}
	clipped, logged, later := desc(1, 1, "", "m"), desc(1, 2, "", "w"), desc(3, 4, "m", "t")
	s := &survivor{}
	for _, d := range []*rangepb.RangeDescriptor{clipped, later} {
		s.replicas = append(s.replicas, &heldReplica{on: s, applied: d, stages: []stage{{desc: d, resolved: 10}}})
	}
	check(t, s.replicas[0].take(&replica.LoggedCommand{Epoch: 1, Revision: 10, Becomes: logged}, false))
	all := cutAt([]*rangepb.RangeDescriptor{clipped, logged, later})
	all.choose(s)
	var sources []uint64
	for _, p := range all {
		sources = append(sources, p.rangeID)
	}
	if want := []uint64{1, 3, 0, 0}; !slices.Equal(sources, want) {
		t.Errorf("the sources are the ranges %v, want %v", sources, want)
	}
}
