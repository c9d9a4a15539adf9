package raftgroup

import "testing"

func TestSlackLengthensTimeouts(t *testing.T) {
	const extra = 50
	for name, c := range map[string]struct {
		fault func(*network)
		// ticked passes time, and must keep replica 1 as its leader.
		ticked uint64
	}{
		"the leader is silent":     {func(n *network) { n.nodes[1].down = true }, 2},
		"the followers are silent": {func(n *network) { n.nodes[2].down, n.nodes[3].down = true, true }, 1},
		"the leader's disk is slow": {func(n *network) {
			n.nodes[1].stalled = true
			must(n.t, n.nodes[1].g.Propose([]byte("large")))
		}, 1},
	} {
		for _, slack := range []int{0, extra} {
			n := newNetwork(t, 1, 2, 3)
			for _, nd := range n.nodes {
				nd.g.slack = func() int { return slack }
			}
			n.elect(1)
			n.stabilize()
			c.fault(n)
			n.stabilize()
			g, ticks := n.nodes[c.ticked].g, 0
			for ; g.Leader() == 1 && ticks < 1000; ticks++ {
				must(t, g.Tick())
				n.stabilize()
			}
			if ticks < defaultElection+slack || ticks > 3*defaultElection+slack {
				t.Errorf("%s, with a slack of %d: the leader is given up after %d ticks", name, slack, ticks)
			}
			n.close()
		}
	}
}

func TestSlackDoesNotDelayFailoverFromADeadProcess(t *testing.T) {
	n := newNetwork(t, 1, 2, 3)
	defer n.close()
	n.elect(1)
	n.stabilize()
	n.nodes[1].down = true
	for _, id := range []uint64{2, 3} {
		n.nodes[id].g.slack = func() int { return 1000 }
		must(t, n.nodes[id].g.ReplicaGone(1, true))
	}
	n.stabilize()
	if !n.nodes[2].g.IsLeader() && !n.nodes[3].g.IsLeader() {
		t.Error("nobody leads")
	}
}
