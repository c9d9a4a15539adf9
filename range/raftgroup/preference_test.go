package raftgroup

import (
	"slices"
	"testing"
)

// preferring returns three voters that are led by the first, and of which some are preferred.
func preferring(t *testing.T, seed uint64, preferred ...uint64) *network {
	n := newNetwork(t, 1, 2, 3)
	for id, nd := range n.nodes {
		nd.g.prefers = func(id uint64) bool { return slices.Contains(preferred, id) }
		nd.g.election = newElectionTimer(defaultElection, seed, netGroup, id)
	}
	n.elect(1)
	n.stabilize()
	return n
}

// failOver passes ticks until a voter other than the first leads.
func (n *network) failOver() (leader uint64, ticks int) {
	for ; ticks < 4*defaultElection; ticks++ {
		n.stabilize()
		for _, id := range []uint64{2, 3} {
			if n.nodes[id].g.IsLeader() {
				return id, ticks
			}
		}
		must(n.t, n.nodes[2].g.Tick())
		must(n.t, n.nodes[3].g.Tick())
	}
	return 0, ticks
}

func TestPreferredVoterWinsIfItCan(t *testing.T) {
	for seed := range uint64(8) {
		preferred, other := 2+seed%2, 3-seed%2
		for _, tc := range []struct {
			noticed, behind bool
			want            uint64
			within          int
		}{
			{true, false, preferred, 0},
			{true, true, other, 1 + hasteTicks},
			{false, false, preferred, 3 * defaultElection / 2},
			{false, true, other, 2 * defaultElection},
		} {
			n := preferring(t, seed, 1, preferred)
			if tc.behind {
				n.nodes[1].writeWithout(preferred, 1)
			}
			n.nodes[1].down = true
			if tc.noticed {
				must(t, n.nodes[other].g.ReplicaGone(1, true))
				must(t, n.nodes[preferred].g.ReplicaGone(1, true))
			}
			if leader, ticks := n.failOver(); leader != tc.want || ticks > tc.within {
				t.Errorf("seed %d, %+v: replica %d leads after %d ticks", seed, tc, leader, ticks)
			}
			n.close()
		}
	}
}

func TestNobodyWaitsForAPreferredVoterThatIsGone(t *testing.T) {
	n := preferring(t, 1, 1)
	defer n.close()
	n.nodes[1].down = true
	must(t, n.nodes[2].g.ReplicaGone(1, true))
	must(t, n.nodes[3].g.ReplicaGone(1, true))
	if leader, ticks := n.failOver(); ticks != 0 {
		t.Errorf("replica %d leads after %d ticks", leader, ticks)
	}
}

func TestHeirIsPreferredWhileThatKeepsUp(t *testing.T) {
	n := preferring(t, 1, 3)
	defer n.close()
	leader := n.nodes[1]
	want := func(when string, to, want uint64) {
		t.Helper()
		if heir, _, _ := leader.g.Heir(to); heir != want {
			t.Errorf("%s: replica %d, want %d", when, heir, want)
		}
	}
	leader.writeWithout(3, 1)
	want("an entry behind", 0, 3)
	want("another is named", 2, 2)
	n.nodes[3].down = true
	for range lateTicks {
		must(t, leader.g.Tick())
		n.stabilize()
	}
	want("silent", 0, 2)
}
