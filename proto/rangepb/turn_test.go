package rangepb

import (
	"fmt"
	"testing"
)

func TestRangesHaveTheirTurnsAtDifferentReplicas(t *testing.T) {
	first := map[int]int{}
	for id := uint64(1); id <= 9; id++ {
		d := &RangeDescriptor{RangeId: id, Replicas: make([]*Replica, 3)}
		turns := map[int]bool{}
		for place := range 3 {
			turns[d.Turn(place)] = true
			if d.Turn(place) == 0 {
				first[place]++
			}
		}
		if len(turns) != 3 || turns[3] {
			t.Errorf("range %d: turns %v", id, turns)
		}
	}
	if got := fmt.Sprint(first); got != "map[0:3 1:3 2:3]" {
		t.Errorf("first are %s", got)
	}
}

func TestTurnAfterPutsOneVoterFirst(t *testing.T) {
	d := &RangeDescriptor{RangeId: 1, Replicas: []*Replica{{NodeId: 1}, {NodeId: 2}, {NodeId: 3}, {NodeId: 4, Learner: true}}}
	for first, want := range map[uint64][4]int{0: {2, 0, 1, 3}, 1: {0, 1, 2, 3}, 2: {2, 0, 1, 3}, 3: {2, 1, 0, 3}, 4: {2, 0, 1, 3}} {
		var got [4]int
		for place := range got {
			got[place] = d.TurnAfter(first, place)
		}
		if got != want {
			t.Errorf("node %d first: %v, want %v", first, got, want)
		}
	}
}
