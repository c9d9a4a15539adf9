package prefixquota

import (
	"context"
	"testing"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// All voters refuse a range that was merged away. An estimate could take it for empty.
func TestRangeThatIsMergedDuringASurveyIsNotEstimated(t *testing.T) {
	for _, merges := range []bool{false, true} {
		id := uint64(2)
		c := Cluster{
			NodeID: 1,
			Ranges: func(rangepb.Span) []*rangepb.RangeDescriptor {
				return []*rangepb.RangeDescriptor{{RangeId: id, Epoch: 1, Replicas: []*rangepb.Replica{{NodeId: 1}}}}
			},
			Query: func(_ []*placementpb.RangeEpoch, done func(*placementpb.QueryAnswer, error)) func() {
				done(&placementpb.QueryAnswer{Revision: 5, Marks: []int64{5}}, nil)
				return func() {}
			},
			Local: func(context.Context, *placementpb.MeasureSpansRequest) *placementpb.MeasureSpansResponse {
				if merges {
					id = 1
				}
				return &placementpb.MeasureSpansResponse{Spans: []*placementpb.SpanUsage{{Refused: true}}}
			},
		}
		var results []*Amount
		background.Run(t.Context(), func(task *background.Task) {
			results = c.survey(task, []target{{prefix: []byte("a/"), ranges: &rangeHistory{}}})
		})
		if estimated := results[0] != nil; estimated == merges {
			t.Errorf("merged %t: estimated %t", merges, estimated)
		}
	}
}
