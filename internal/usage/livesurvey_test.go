package usage

import (
	"testing"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// All voters refuse a range that was merged away. An estimate could take it for empty.
func TestRangeThatIsMergedDuringASurveyIsNotEstimated(t *testing.T) {
	for _, merges := range []bool{false, true} {
		id := uint64(2)
		c := Cluster{Survey: Survey{
			NodeID: 1,
			Ranges: func(rangepb.Span) []*rangepb.RangeDescriptor {
				return []*rangepb.RangeDescriptor{{RangeId: id, Epoch: 1, Replicas: []*rangepb.Replica{{NodeId: 1}}}}
			},
			Query: func(_ []*placementpb.RangeEpoch, done func(*placementpb.QueryAnswer, error)) func() {
				done(&placementpb.QueryAnswer{Revision: 5, Marks: []int64{5}}, nil)
				return func() {}
			},
		}}
		c.Meter = &Meter{Replacements: func() int64 { return 0 }, Resolved: func(uint64, uint64, rangepb.Span) (int64, bool) {
			if merges {
				id = 1
			}
			return 0, false
		}}
		var results []*Use
		background.Run(t.Context(), func(task *background.Task) {
			results = c.Live(task, []Target{{Prefix: []byte("a/"), Ranges: &RangeRecords{}}})
		})
		if estimated := results[0] != nil; estimated == merges {
			t.Errorf("merged %t: estimated %t", merges, estimated)
		}
	}
}
