package remote

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestOnlyTheHighestProbeWaits(t *testing.T) {
	q := newQueue(1 << 20)
	for _, tc := range []struct{ add, want []uint64 }{{[]uint64{1, 3, 2}, []uint64{3}}, {[]uint64{2}, nil}, {[]uint64{4, 5}, []uint64{5}}} {
		for _, probe := range tc.add {
			q.addProbe(&placementpb.ToSequencer{Probe: probe})
		}
		var got []uint64
		for _, e := range q.take(nil) {
			m := &placementpb.ToSequencer{}
			if err := proto.Unmarshal(e.data, m); err != nil {
				t.Fatal(err)
			}
			got = append(got, m.Probe)
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("after %v: %v, want %v", tc.add, got, tc.want)
		}
	}
}
