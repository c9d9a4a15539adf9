package remote

import (
	"maps"
	"testing"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

func TestGetsSpreadOverTheVotersThatAnswer(t *testing.T) {
	l := newLayout([]string{""}, []uint64{2})
	d := l.ranges[0]
	d.Replicas = append(d.Replicas,
		&rangepb.Replica{NodeId: 3, ReplicaId: 3}, &rangepb.Replica{NodeId: 4, ReplicaId: 4},
		&rangepb.Replica{NodeId: 5, ReplicaId: 5}, &rangepb.Replica{NodeId: 6, ReplicaId: 6, Learner: true})
	r := newWithDefaults(l.config(nil))
	defer r.Close()
	r.learnLeader(d.RangeId, 3)
	r.contacts.get(5).end(errRemoved)
	if node := r.Reader(d.RangeId); node != 3 {
		t.Errorf("a lone get went to node %d, not to the leader", node)
	}
	inFlight := map[uint64]int{}
	for range 13 {
		node := r.Reader(d.RangeId)
		r.contacts.get(node).calls.Add(1)
		inFlight[node]++
	}
	if want := map[uint64]int{2: 4, 3: 5, 4: 4}; !maps.Equal(inFlight, want) {
		t.Errorf("gets in flight by node: %v, want %v", inFlight, want)
	}
}
