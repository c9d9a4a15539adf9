package leaders

import (
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// A node without room gives a range to another that answers and has room. If that one
// cannot take it yet, the next look tries the next.
func TestTakersHaveTurns(t *testing.T) {
	replicas := []*rangepb.Replica{{NodeId: 1}, {NodeId: 2}, {NodeId: 3}, {NodeId: 4}, {NodeId: 5}}
	loads := map[uint64]*placementpb.NodeLoad{1: {Leaving: true}, 2: {}, 4: {Leaving: true}, 5: {}}
	for turn, want := range []uint64{2, 5, 2} {
		if got := takerOf(replicas, loads, uint64(turn)); got != want {
			t.Errorf("turn %d: node %d, want %d", turn, got, want)
		}
	}
	if got := takerOf(replicas[:1], loads, 0); got != 0 {
		t.Errorf("nobody has room: node %d", got)
	}
}
