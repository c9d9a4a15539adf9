package raftgroup

import (
	"errors"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// In these tests replica 4 replaces replica 3, which is in the same zone.
var demoteOld = &rangepb.ReplicaChange{Kind: rangepb.ReplicaChange_KIND_DEMOTE, ReplicaId: 3}

func promoteNew(joint bool) *rangepb.ReplicaChange {
	return &rangepb.ReplicaChange{Kind: rangepb.ReplicaChange_KIND_PROMOTE, ReplicaId: 4, Replaces: 3, Joint: joint}
}

// newMove returns a group that replica 1 leads, and whose learner 4 has caught up.
func newMove(t *testing.T) *network {
	n := newNetworkOn(t, netGroup, map[uint64]*disk{1: newDisk(t), 2: newDisk(t), 3: newDisk(t), 4: newDisk(t)}, []uint64{1, 2, 3}, nil)
	t.Cleanup(n.close)
	n.elect(1)
	n.stabilize()
	must(t, n.nodes[1].g.ChangeReplica(addLearner(4), nil))
	n.passTicks(3)
	return n
}

// passTicks ticks the replicas that are up.
func (n *network) passTicks(ticks int) {
	for range ticks {
		for _, id := range n.ids() {
			if nd := n.nodes[id]; !nd.down {
				must(n.t, nd.g.Tick())
			}
		}
		n.stabilize()
	}
}

// committingLeader waits for some election timeouts, and returns the replica that can then commit, or nil.
func (n *network) committingLeader() *node {
	n.passTicks(8 * defaultElection)
	for _, id := range n.ids() {
		if nd := n.nodes[id]; !nd.down && nd.g.IsLeader() {
			before := nd.g.Committed()
			must(n.t, nd.g.Propose([]byte("probe")))
			if n.stabilize(); nd.g.Committed() > before {
				return nd
			}
		}
	}
	return nil
}

// Every replica restarts, so the configuration is the stored one.
func TestJointMoveSurvivesTheLossOfAnyZone(t *testing.T) {
	for _, c := range []struct {
		name          string
		joint         bool
		lost          []uint64
		wantCommitted bool
	}{
		{"four plain voters without the zone of the move", false, []uint64{3, 4}, false},
		{"without the zone of the move", true, []uint64{3, 4}, true},
		{"without the leader's zone", true, []uint64{1}, true},
		{"without the third zone", true, []uint64{2}, true},
		{"without a majority of the old voters", true, []uint64{2, 3}, false},
		{"without a majority of the new voters", true, []uint64{2, 4}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := newMove(t)
			must(t, n.nodes[1].g.ChangeReplica(promoteNew(c.joint), nil))
			n.passTicks(2)
			for _, id := range n.ids() {
				n.nodes[id].syncLog()
				n.nodes[id].crash(vfs.CrashCloneCfg{})
				n.nodes[id].down = slices.Contains(c.lost, id)
			}
			if committed := n.committingLeader() != nil; committed != c.wantCommitted {
				t.Errorf("the group commits: %t", committed)
			}
		})
	}
}

// raft would turn any other change into an empty entry, for which the leader would wait forever.
func TestOnlyTheDemotionLeavesAJointConfiguration(t *testing.T) {
	n := newMove(t)
	g := n.nodes[1].g
	must(t, g.ChangeReplica(promoteNew(true), nil))
	n.stabilize()
	n.nodes[3].down, n.nodes[4].down = true, true
	for _, c := range []*rangepb.ReplicaChange{nil, addLearner(5), {Kind: rangepb.ReplicaChange_KIND_DEMOTE, ReplicaId: 4}} {
		if err := g.ChangeReplica(c, nil); !errors.Is(err, ErrJoint) {
			t.Errorf("%v: %v", c, err)
		}
	}
	must(t, g.ChangeReplica(demoteOld, nil))
	n.stabilize()
	if st := g.Status(); !slices.Equal(st.Voters, []uint64{1, 2, 4}) || !slices.Equal(st.Learners, []uint64{3}) || g.ChangePending() {
		t.Errorf("after the demotion: %s, learners %v", st, st.Learners)
	}
}

// The old voter counts only among the outgoing voters, so it cannot stand in for one that needs a snapshot.
func TestSnapshotBringsAJointConfiguration(t *testing.T) {
	n := newMove(t)
	leader, late := n.nodes[1], n.nodes[2]
	late.down, leader.g.cut.maxLog = true, 0
	must(t, leader.g.ChangeReplica(promoteNew(true), nil))
	leader.writeWithout(2, 2*defaultKeep)
	n.nodes[4].down, late.stalled = true, true
	must(t, leader.g.ReplicaGone(4, true))
	if n.passTicks(2); !leader.g.AwaitsSnapshot() {
		t.Errorf("the leader does not wait for the snapshot: %s", leader.status())
	}
	late.stalled = false
	n.passTicks(2)
	if config := late.g.rn.Status().Config; len(config.Voters[1]) != 3 || len(config.LearnersNext) != 1 {
		t.Errorf("after the snapshot: %s", config)
	}
	if n.nodes[3].down = true; n.committingLeader() == nil {
		t.Error("the two replicas that stay do not commit")
	}
}

// The new voter has the longest log, so nobody else gets its vote. It stands only once it knows of its promotion.
func TestPromotedReplicaLearnsOfItsVoteWithoutALeader(t *testing.T) {
	for _, joint := range []bool{false, true} {
		n := newMove(t)
		leader := n.nodes[1]
		n.nodes[2].down, n.nodes[3].stalled = true, true
		must(t, leader.g.ChangeReplica(promoteNew(joint), nil))
		n.stabilize()
		n.cut[[2]uint64{1, 3}] = true
		must(t, leader.g.Propose([]byte("only the learner gets this")))
		n.stabilize()
		n.cut[[2]uint64{1, 4}], n.nodes[3].stalled = true, false
		n.stabilize()
		must(t, leader.g.Tick())
		leader.ready()
		clear(n.cut)
		n.msgs = slices.DeleteFunc(n.msgs, func(m *raftpb.Message) bool { return m.GetTo() != 3 })
		leader.down, n.nodes[2].down = true, false
		n.stabilize()
		if knows := n.nodes[3].g.Status(); !slices.Contains(knows.Voters, 4) || !n.nodes[4].g.CannotStand() || knows.LastIndex >= n.nodes[4].g.Status().LastIndex {
			t.Fatalf("joint %t: another state than intended: %s; %s", joint, knows, n.nodes[4].status())
		}
		if n.committingLeader() == nil {
			t.Errorf("joint %t: three of four replicas elect no leader", joint)
		}
	}
}
