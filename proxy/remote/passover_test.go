package remote

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// A watcher's history must come to a live replica also if the first two of five are lost.
func TestFailedReadsTryEveryReplicaInTurn(t *testing.T) {
	l := newLayout([]string{""}, []uint64{2})
	d, all := l.ranges[0], []uint64{2, 3, 4, 5, 6}
	for _, node := range all[1:] {
		d.Replicas = append(d.Replicas, &rangepb.Replica{NodeId: node, ReplicaId: node})
	}
	r := newWithDefaults(l.config(nil))
	defer r.Close()
	var asked []uint64
	for range 2 * len(all) {
		node := r.nodes(d.RangeId, false)[0]
		asked = append(asked, node)
		r.passOver(d.RangeId, node)
	}
	if want := slices.Repeat(all, 2); !slices.Equal(asked, want) {
		t.Errorf("reads went to %v, want %v", asked, want)
	}
}
