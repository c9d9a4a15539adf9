package raftgroup

import (
	"fmt"

	"go.etcd.io/raft/v3"
)

// ID returns the group's id.
func (g *Group) ID() uint64 { return g.id }

// raftState is what raft said of itself in the last Ready.
type raftState struct {
	term, lead, committed uint64
	state                 raft.StateType
}

// Term returns raft's term. This replica cannot become the leader of a later term without a
// Ready.
func (s *raftState) Term() uint64 { return s.term }

// Committed returns the committed index.
func (s *raftState) Committed() uint64 { return s.committed }

// Leader returns the replica id of the leader, 0 if none is known.
func (s *raftState) Leader() uint64 { return s.lead }

// IsLeader says whether this replica is the leader of Term, as far as it knew.
func (s *raftState) IsLeader() bool { return s.state == raft.StateLeader }

// Serving says whether this replica is leader and has applied an entry of its
// own term: from here its applied state and log are the newest there are.
func (g *Group) Serving() bool {
	_, term := g.log.Applied()
	return g.state == raft.StateLeader && term == g.term
}

// Applied returns index and term of the last entry applied, staged or committed.
func (g *Group) Applied() (index, term uint64) { return g.log.Applied() }

// Failed returns the fault that stopped the group, nil if none did.
func (g *Group) Failed() error { return g.failed }

// Status is what there is to know about a group, for operators and metrics.
type Status struct {
	ID, Replica, Term, Leader uint64
	State                     raft.StateType
	Committed, Applied        uint64
	FirstIndex, LastIndex     uint64
	DurableApplied, LogBytes  uint64
	Voters, Learners          []uint64
}

// Status returns a copy of the group's status. It allocates.
func (g *Group) Status() Status {
	st := g.rn.BasicStatus()
	applied, _ := g.log.Applied()
	first, _ := g.log.FirstIndex()
	last, _ := g.log.LastIndex()
	_, cs, _ := g.log.InitialState()
	return Status{
		ID: g.id, Replica: g.replica, Term: st.HardState.GetTerm(), Leader: st.Lead,
		State: st.RaftState, Committed: st.HardState.GetCommit(), Applied: applied,
		FirstIndex: first, LastIndex: last, DurableApplied: g.durableApplied, LogBytes: g.log.Bytes(),
		Voters: cs.GetVoters(), Learners: cs.GetLearners(),
	}
}

func (s Status) String() string {
	return fmt.Sprintf("group %d replica %d: %s term=%d leader=%d committed=%d applied=%d durable=%d last=%d voters=%v",
		s.ID, s.Replica, s.State, s.Term, s.Leader, s.Committed, s.Applied, s.DurableApplied, s.LastIndex, s.Voters)
}
