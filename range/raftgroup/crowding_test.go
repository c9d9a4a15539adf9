package raftgroup

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

func newCrowdedNetwork(t *testing.T) *network {
	n := newNetwork(t, 1, 2, 3)
	t.Cleanup(n.close)
	n.elect(1)
	n.stabilize()
	for _, nd := range n.nodes {
		nd.g.SetCrowded(true)
	}
	return n
}

// tickForBeat passes a tick to replica 1, and reports whether that has sent a heartbeat.
func (n *network) tickForBeat() (beats bool) {
	must(n.t, n.nodes[1].g.Tick())
	w, _ := n.nodes[1].ready()
	for _, m := range w.Send {
		beats = beats || m.GetType() == raftpb.MsgHeartbeat
	}
	n.stabilize()
	return beats
}

func TestAnIdleLeaderOnACrowdedWorkerBeatsLessOftenAndStays(t *testing.T) {
	n, beats := newCrowdedNetwork(t), 0
	for range 90 {
		must(t, n.nodes[2].g.Tick())
		must(t, n.nodes[3].g.Tick())
		quiet := n.nodes[1].g.QuietTicks() > 0
		beat := n.tickForBeat()
		if beat == quiet {
			t.Fatalf("quiet: %v, heartbeat: %v", quiet, beat)
		}
		if beat {
			beats++
		}
	}
	if beats != 30 || n.nodes[2].g.Leader() != 1 || n.nodes[3].g.Leader() != 1 {
		t.Errorf("%d heartbeats, and the leaders are %d and %d", beats, n.nodes[2].g.Leader(), n.nodes[3].g.Leader())
	}
}

func TestCrowdingDelaysNoFailover(t *testing.T) {
	n := newCrowdedNetwork(t)
	n.nodes[2].down, n.nodes[3].down = true, true
	must(t, n.nodes[1].g.Propose([]byte("write")))
	n.stabilize()
	for range 2 * defaultElection {
		n.tickForBeat()
	}
	if n.nodes[1].g.IsLeader() {
		t.Error("a leader whose write cannot commit has stayed")
	}

	n = newCrowdedNetwork(t)
	follower := n.nodes[2].g
	for tick := 1; tick <= defaultElection; tick++ {
		quiet := follower.QuietTicks() > 0
		must(t, follower.Tick())
		n.nodes[2].ready()
		if forgot := follower.Leader() == 0; forgot != (tick == defaultElection) || forgot && quiet {
			t.Fatalf("tick %d: the leader is %d, quiet: %v", tick, follower.Leader(), quiet)
		}
	}
}
