package raftgroup

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

func addLearner(id uint64) *rangepb.ReplicaChange {
	return &rangepb.ReplicaChange{Kind: rangepb.ReplicaChange_KIND_ADD_LEARNER, ReplicaId: id}
}

// raft replaces a change with an empty entry until it knows that the previous change, or the log
// that a new leader inherited, is applied. Both can share a page with a write whose apply waits.
func TestChangeIsNotDroppedWhileAWriteWaits(t *testing.T) {
	for name, prepare := range map[string]func(*testing.T, *network) *node{
		"after a change": func(t *testing.T, n *network) *node {
			leader := n.nodes[1]
			must(t, leader.g.ChangeReplica(addLearner(4), nil))
			leader.ready()
			return leader
		},
		"after an election": func(t *testing.T, n *network) *node {
			must(t, n.nodes[1].g.Propose([]byte("inherited")))
			n.nodes[1].ready()
			for len(n.msgs) > 0 {
				n.deliver(0)
			}
			n.nodes[1].down = true
			n.elect(2)
			for leader := n.nodes[2]; !leader.g.IsLeader(); {
				for _, nd := range []*node{n.nodes[3], leader} {
					for len(n.msgs) > 0 {
						n.deliver(0)
					}
					nd.ready()
					nd.sync()
				}
			}
			return n.nodes[2]
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t, 1, 2, 3)
			defer n.close()
			n.elect(1)
			n.stabilize()
			leader := prepare(t, n)
			n.msgs = nil // the last entry is sent again, and commits together with the write
			leader.j.failAt, leader.j.fail = leader.g.Status().LastIndex+1, ErrBlocked
			must(t, leader.g.Propose([]byte("waits")))
			must(t, leader.g.Tick())
			n.stabilize()
			if st := leader.g.Status(); st.Applied != leader.j.failAt-1 || st.Committed != leader.j.failAt {
				t.Fatalf("the write does not wait: %s", st)
			}

			must(t, leader.g.ChangeReplica(addLearner(5), nil))
			leader.j.fail = nil
			leader.g.Unblock()
			n.stabilize()
			if learners := leader.g.Status().Learners; !slices.Contains(learners, 5) || leader.g.ChangePending() {
				t.Errorf("learners %v, pending %t", learners, leader.g.ChangePending())
			}
		})
	}
}

// raft adopts a snapshot's configuration at once, so an older change that still waits must not follow.
func TestWaitingChangeIsNotAppliedOverASnapshot(t *testing.T) {
	n := newNetwork(t, 1, 2, 3)
	defer n.close()
	n.elect(1)
	n.stabilize()
	leader, late := n.nodes[1], n.nodes[3]
	late.j.failAt, late.j.fail = leader.g.Status().LastIndex+1, ErrBlocked
	must(t, leader.g.Propose([]byte("waits")))
	must(t, leader.g.ChangeReplica(addLearner(4), nil))
	n.stabilize()

	late.down, leader.g.cut.maxLog = true, 0
	must(t, leader.g.ChangeReplica(&rangepb.ReplicaChange{Kind: rangepb.ReplicaChange_KIND_REMOVE_LEARNER, ReplicaId: 4}, nil))
	leader.writeWithout(3, 2*defaultKeep)
	must(t, leader.g.Tick())
	n.stabilize()
	if late.g.Restoring() == nil {
		t.Fatalf("no snapshot waits behind the write: %s", late.g.Status())
	}

	late.j.fail = nil
	late.g.Unblock()
	n.stabilize()
	must(t, leader.g.Propose([]byte("after")))
	must(t, leader.g.Tick())
	n.stabilize()
	n.checkAll(t)
	if config := late.g.rn.Status().Config; len(config.Learners) != 0 {
		t.Errorf("the removed learner is back: %s", config)
	}
}

// Its distance would be the whole log. After a long snapshot of a young range it lacks more than that,
// and would seem to make no progress while it catches up.
func TestEmptyLearnerIsNotBehindBetweenSnapshots(t *testing.T) {
	n := newNetwork(t, 1, 2, 3)
	defer n.close()
	n.elect(1)
	n.stabilize()
	g := n.nodes[1].g
	must(t, g.ChangeReplica(addLearner(4), nil))
	n.stabilize()
	if g.Progress()[3].Behind == 0 {
		t.Error("a learner that ignores entries is not behind")
	}
	must(t, g.rn.Step(&raftpb.Message{
		Type: raftpb.MsgAppResp.Enum(), From: new(uint64(4)), To: new(uint64(1)), Term: new(g.term),
		Index: new(g.rn.Status().Progress[4].Next - 1), Reject: new(true),
	}))
	must(t, g.ReportSnapshot(4, false))
	if behind := g.Progress()[3].Behind; behind != 0 {
		t.Errorf("it is %d entries behind", behind)
	}
}

// A replica sends nothing while it installs a snapshot, which can take minutes.
func TestALearnerIsNotDownDuringItsSnapshot(t *testing.T) {
	n := newNetwork(t, 1, 2, 3)
	defer n.close()
	n.elect(1)
	n.stabilize()
	g := n.nodes[1].g
	must(t, g.ChangeReplica(addLearner(4), nil))
	n.stabilize()
	must(t, g.rn.Step(&raftpb.Message{
		Type: raftpb.MsgAppResp.Enum(), From: new(uint64(4)), To: new(uint64(1)), Term: new(g.term),
		Index: new(g.rn.Status().Progress[4].Next - 1), Reject: new(true),
	}))
	g.Sleep.other(4).silent = g.election.ticks
	if p := g.Progress()[3]; p.Down || p.Heard {
		t.Errorf("during the snapshot: %v", p)
	}
	must(t, g.ReportSnapshot(4, false))
	if p := g.Progress()[3]; !p.Down {
		t.Errorf("after a failed snapshot: %v", p)
	}
}

func TestALearnerThatLacksAnOldEntryHasNotCaughtUp(t *testing.T) {
	n := newNetwork(t, 1, 2, 3)
	defer n.close()
	n.elect(1)
	n.stabilize()
	g := n.nodes[1].g
	must(t, g.ChangeReplica(addLearner(4), nil))
	n.stabilize()
	acknowledge := func() {
		must(t, g.rn.Step(&raftpb.Message{
			Type: raftpb.MsgAppResp.Enum(), From: new(uint64(4)), To: new(uint64(1)), Term: new(g.term), Index: new(g.committed),
		}))
	}
	must(t, g.ReportSnapshot(4, true))
	acknowledge()
	must(t, g.Propose([]byte("slow")))
	n.stabilize()
	if !g.Progress()[3].CaughtUp {
		t.Error("an entry in flight counts against the learner")
	}
	for range g.election.ticks {
		must(t, g.Tick())
		n.stabilize()
	}
	if g.Progress()[3].CaughtUp {
		t.Error("it has caught up although it is an election timeout behind")
	}
	acknowledge()
	if !g.Progress()[3].CaughtUp {
		t.Error("it has not caught up with the whole log")
	}
	must(t, g.Propose([]byte("always slow")))
	for range backlogMarks / 2 * g.election.ticks {
		must(t, g.Tick())
		n.stabilize()
	}
	if !g.Progress()[3].CaughtUp {
		t.Error("a learner that is always late would never be promoted")
	}
}
