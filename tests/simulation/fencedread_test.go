package simulation

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// TestAFencedNodeReadsForNoOther: the sender then asks the sequencer, and so hears of the fence.
func TestAFencedNodeReadsForNoOther(t *testing.T) {
	for name, req := range map[string]*mvcc.Request{"get": {Range: &pb.RangeRequest{Key: []byte("a")}}, "failed compare": failingCompare("a")} {
		m := newMeter(t, layout{nodes: 6, replicas: 3, leaders: []int{0}, client: 5})
		delegated := m.requests(req)
		for _, n := range m.w.nodes[:5] {
			n.core.Standby.Set(standby.State{Mode: standby.Fenced})
		}
		if own := m.requests(req); own <= delegated {
			t.Errorf("%s: %v round trips behind the fence, and %v when delegated", name, own, delegated)
		}
	}
}
