package raftgroup

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// This file has what a leader knows about replicas that are behind.

// commitMarks remembers a leader's commit index of between half an election timeout and a whole one
// ago. A few large entries can take much longer than that, so their number does not tell who keeps up.
type commitMarks struct {
	older, newer uint64
	ticks        int
	// left is how many more marks are set. After those, older is 0.
	left int
}

// backlogMarks follow a snapshot. A learner that is still late by then may always be, and its range may need it.
const backlogMarks = 30

// snapshotEnded begins the marks, because the receiver lacks what was committed meanwhile.
func (m *commitMarks) snapshotEnded(committed uint64) {
	*m = commitMarks{older: committed, newer: committed, left: backlogMarks}
}

func (m *commitMarks) tick(committed uint64, electionTicks int) {
	m.ticks++
	switch {
	case m.left == 0:
		*m = commitMarks{}
	case 2*m.ticks >= electionTicks:
		*m = commitMarks{older: m.newer, newer: committed, left: m.left - 1}
	}
}

// eachOtherVoter visits the voters but this replica, if it leads. needsSnapshot says that the log
// cannot bring the voter up to date.
func (g *Group) eachOtherVoter(visit func(id uint64, p tracker.Progress, needsSnapshot bool)) {
	if g.failed != nil || g.state != raft.StateLeader {
		return
	}
	first, _ := g.log.FirstIndex()
	g.rn.WithProgress(func(id uint64, typ raft.ProgressType, p tracker.Progress) {
		if id != g.replica && typ == raft.ProgressTypePeer {
			visit(id, p, p.State == tracker.StateSnapshot || p.Next < first)
		}
	})
}

// FollowersBehind reports whether some majority of the voters could not commit at once without this
// leader: a voter is silent, has acknowledged nothing, or lacks more than is normally in flight.
func (g *Group) FollowersBehind() (behind bool) {
	g.eachOtherVoter(func(id uint64, p tracker.Progress, needsSnapshot bool) {
		behind = behind || needsSnapshot || !g.Sleep.Hears(id) || p.Match == 0 || p.Match+nearEntries < g.committed ||
			g.log.Bytes() > maxInflightBytes && g.log.BytesTo(g.committed) > g.log.BytesTo(p.Match)+maxInflightBytes
	})
	return behind
}

// AwaitsSnapshot reports whether this leader can commit nothing until a voter has a snapshot.
func (g *Group) AwaitsSnapshot() bool { return len(g.awaited()) > 0 }

// awaited returns the live voters that need a snapshot, unless the others are a quorum.
func (g *Group) awaited() (voters []uint64) {
	able := append(make([]uint64, 0, 8), g.replica) // It stays on the stack.
	g.eachOtherVoter(func(id uint64, _ tracker.Progress, needsSnapshot bool) {
		switch {
		case !g.Sleep.Hears(id):
		case needsSnapshot:
			voters = append(voters, id)
		default:
			able = append(able, id)
		}
	})
	if g.isQuorum(able) {
		return nil
	}
	return voters
}

// newlyUrgent notes the snapshots that raft has just asked for, and returns the replicas whose
// snapshots have become urgent. A tick's heartbeats bring a Ready, so that is noticed within a tick.
func (g *Group) newlyUrgent(asked []*raftpb.Message) (urgent []uint64) {
	for _, m := range asked {
		if !slices.Contains(g.sending, m.GetTo()) {
			g.sending = append(g.sending, m.GetTo())
		}
	}
	if len(g.sending) == 0 {
		return nil
	}
	for _, id := range g.awaited() {
		if i := slices.Index(g.sending, id); i >= 0 {
			g.sending, urgent = slices.Delete(g.sending, i, i+1), append(urgent, id)
		}
	}
	return urgent
}
