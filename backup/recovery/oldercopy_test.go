package recovery

import (
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// The first few of five members survive, and the first has seen what may follow from a later entry of the meta log.
func TestMajorityThatLacksACommittedChangeHasAnOlderCopy(t *testing.T) {
	const revision = 10
	var voters []*rangepb.Replica
	var nodes []*placementpb.Node
	for id := uint64(1); id <= 5; id++ {
		voters = append(voters, &rangepb.Replica{NodeId: id, ReplicaId: id})
		nodes = append(nodes, &placementpb.Node{NodeId: id})
	}
	for name, c := range map[string]struct {
		see  func(*survivor)
		want string
	}{
		"nothing":             {func(*survivor) {}, ""},
		"the last revision":   {func(s *survivor) { s.cut = revision }, ""},
		"a known transaction": {func(s *survivor) { s.replicas[0].txns = []loggedTxn{{revision, 1}} }, ""},
		"a later cut":         {func(s *survivor) { s.cut = revision + 1 }, "revision 11"},
		"a later write":       {func(s *survivor) { s.replicas[0].appliedResolved = revision + 1 }, "revision 11"},
		"a later transaction": {func(s *survivor) { s.replicas[0].txns = []loggedTxn{{revision, 2}} }, "transaction"},
		"later users":         {func(s *survivor) { s.authMark.Revision = 100 }, "users"},
	} {
		for _, count := range []uint64{2, 3} {
			cluster := meta.NewBootstrap(7, nil, voters)
			cluster.Nodes = nodes
			var survivors []*survivor
			for id := range count {
				survivors = append(survivors, survivorAt(t, id+1, cluster, revision, cluster.Ranges...))
			}
			c.see(survivors[0])
			e, err := gather(survivors, t.Errorf)
			check(t, err)
			isMajority := count == 3 // A minority may lack anything.
			wantOlder := isMajority && c.want != ""
			if (e.missingChange != "") != wantOlder || wantOlder && !strings.Contains(e.missingChange, c.want) {
				t.Errorf("%s, %d survivors: the missing change is %q", name, count, e.missingChange)
			}
			if e.meta.hasQuorum != (isMajority && !wantOlder) {
				t.Errorf("%s, %d survivors: quorum %t", name, count, e.meta.hasQuorum)
			}
		}
	}
}

// The sequencer has decided a split at a revision that was granted and never written. No log has the split yet.
func TestPendingSplitShowsNoOlderCopy(t *testing.T) {
	const resolved, granted = 10, 11
	var voters []*rangepb.Replica
	var nodes []*placementpb.Node
	for id := uint64(1); id <= 5; id++ {
		voters = append(voters, &rangepb.Replica{NodeId: id, ReplicaId: id})
		nodes = append(nodes, &placementpb.Node{NodeId: id})
	}
	cluster := meta.NewBootstrap(7, [][]byte{[]byte("m")}, voters)
	cluster.Nodes = nodes
	parent := &rangepb.RangeDescriptor{RangeId: 9, Epoch: 1, Replicas: voters}
	var survivors []*survivor
	for id := uint64(1); id <= 3; id++ {
		s := survivorAt(t, id, cluster, granted, parent)
		s.replicas[0].stages[0].resolved = resolved
		survivors = append(survivors, s)
	}
	e, err := gather(survivors, t.Errorf)
	check(t, err)
	if e.missingChange != "" {
		t.Errorf("the majority is said to lack %s", e.missingChange)
	}
}
