package membership

import (
	"fmt"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// joinStatusOf returns cluster 9 with a member for each letter: a started voter (v), one that has never
// started (u), or a learner (l). Their ids and URLs count from 1.
func joinStatusOf(members string, generation uint64) *placementpb.JoinStatus {
	list := &placementpb.NodeList{Header: &placementpb.MembershipHeader{Generation: generation}}
	for i, kind := range members {
		m := &placementpb.Node{NodeId: uint64(i + 1), PeerUrls: []string{fmt.Sprint(i + 1)}}
		if kind != 'u' {
			m.Incarnation = []byte{1}
		}
		if kind == 'l' {
			m.Role = placementpb.MemberRole_MEMBER_ROLE_LEARNER
		}
		list.Nodes = append(list.Nodes, m)
	}
	return &placementpb.JoinStatus{ClusterId: 9, Members: list}
}

func TestWitnessesThatAReplacementNeeds(t *testing.T) {
	for _, c := range []struct {
		members    string
		generation uint64
		// needed is how many members, in order, must dial the candidate at the first one's URL.
		needed uint64
	}{
		{"v", 0, 0}, {"vv", 1, 1}, {"vvv", 1, 2}, {"vvvvv", 1, 3}, {"vvvvvvvvv", 1, 3},
		{"uuu", 0, 2}, {"uvvv", 1, 2}, {"vvvuu", 1, 2}, {"lvv", 1, 0}, {"vlvv", 1, 3},
	} {
		w := newWitnesses(time.Second)
		var now time.Time
		for dials := range c.needed + 1 {
			if err := w.check(joinStatusOf(c.members, c.generation), []string{"1"}, now); (err == nil) != (dials == c.needed) {
				t.Errorf("%s after %d dials: %v", c.members, dials, err)
			}
			w.add(witness{9, dials + 2}, now)
		}
	}
}

func TestOnlyRecentWitnessesOfTheClusterCount(t *testing.T) {
	w := newWitnesses(time.Second)
	var now time.Time
	enough := func() bool { return w.check(joinStatusOf("vvv", 1), []string{"1"}, now) == nil }
	for id := range uint64(2 * maxWitnesses) {
		w.add(witness{8, id}, now)
	}
	if enough() || len(w.dialled) > maxWitnesses {
		t.Errorf("%d members of another cluster are kept; they suffice: %t", len(w.dialled), enough())
	}
	for _, id := range []uint64{2, 3} {
		now = now.Add(2 * time.Second)
		w.add(witness{9, id}, now)
	}
	if enough() {
		t.Error("an old dial counts")
	}
	w.add(witness{9, 2}, now)
	if !enough() {
		t.Error("two recent dials do not suffice")
	}
}
